//! Four bots use all six mechanisms over TCP, without a `Node`, and share a table of quotes.
//!
//! Ann, Bob and Cleo found a community. They admit Dave, whose quotes are merged with theirs, and
//! then remove him again. Each bot has its own thread, and learns of the others only through its
//! sockets.
//!
//! - `bot.rs` joins the state machines, by the rules in the documentation of `interbot::machine`.
//! - `quotes.rs` is the table, as a `SyncStore`.
//! - `net.rs` has the sockets, and knows nothing of the protocol.
//!
//! The bots keep nothing on disk, and limit neither the rate of new connections nor that of a
//! member's messages.
//!
//! Run it with `cargo run --example six_mechanisms`.

mod bot;
mod net;
mod quotes;

use std::error::Error;
use std::net::TcpListener;
use std::sync::mpsc::{self, SyncSender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use interbot::crypto::RustCrypto;
use interbot::membership::{Change, MemberRole, Rules};
use interbot::{BotId, Genesis, Identity, UnixMillis, UsageError};

use bot::{Addresses, Bot, Event};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// How long the program waits for each step before it gives up.
const PATIENCE: Duration = Duration::from_secs(120);

fn main() -> Result {
    #[cfg(test)]
    bot::tests::run()?;

    let mut addresses = Addresses::new();
    let ann = Setup::new("ann", &mut addresses)?;
    let bob = Setup::new("bob", &mut addresses)?;
    let cleo = Setup::new("cleo", &mut addresses)?;
    let dave = Setup::new("dave", &mut addresses)?;

    let founders = [&ann, &bob, &cleo].map(|founder| (&founder.identity, founder.name));
    let genesis = Genesis::create(Rules::default(), random(), "quotes", &founders, &RustCrypto)?;
    let ann = ann.start(&genesis, &addresses)?;
    let bob = bob.start(&genesis, &addresses)?;
    let cleo = cleo.start(&genesis, &addresses)?;
    let dave = dave.start(&genesis, &addresses)?;

    println!("The founders share their quotes.");
    ann.call(|bot| bot.add_quote("tea", "There is always time for tea."))??;
    bob.call(|bot| bot.add_quote("bugs", "It works on my machine."))??;
    dave.call(|bot| bot.add_quote("doors", "Knock, knock."))??;
    cleo.wait_until(|bot| bot.quote("tea").is_some() && bot.quote("bugs").is_some())?;
    assert_eq!(dave.call(|bot| bot.quote("tea"))?, None);

    println!("Ann proposes to admit Dave.");
    let admission = Change::SetRole {
        key: dave.id,
        role: MemberRole::Learner,
        name: "dave".into(),
    };
    ann.call(|bot| bot.propose(admission, "he knows good jokes"))??;
    dave.wait_until(|bot| bot.quote("tea").is_some())?;
    cleo.wait_until(|bot| bot.quote("doors").is_some())?;

    println!("Bob proposes to remove Dave.");
    let removal = Change::Remove {
        key: dave.id,
        cutoff: UnixMillis(0),
    };
    bob.call(|bot| bot.propose(removal, "he knows only one"))??;
    let dave_id = dave.id;
    for member in [&ann, &bob, &cleo, &dave] {
        member.wait_until(move |bot| !bot.is_member(&dave_id))?;
    }

    println!("Cleo adds a quote, which Dave does not get.");
    cleo.call(|bot| bot.add_quote("peace", "Quiet at last."))??;
    ann.wait_until(|bot| bot.quote("peace").is_some())?;
    bob.wait_until(|bot| bot.quote("peace").is_some())?;
    assert_eq!(dave.call(|bot| bot.quote("peace"))?, None);

    [ann, bob, cleo, dave].into_iter().try_for_each(Owner::stop)
}

/// Returns secret random bytes.
fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the system has a random generator");
    bytes
}

/// A bot that has a key and a port, but does not run yet.
struct Setup {
    name: &'static str,
    identity: Identity,
    listener: TcpListener,
}

impl Setup {
    /// Creates a bot, and adds it to `addresses`.
    fn new(name: &'static str, addresses: &mut Addresses) -> Result<Self> {
        let identity = Identity::from_seed(random());
        let listener = TcpListener::bind("127.0.0.1:0")?;
        addresses.insert(identity.id(), listener.local_addr()?);
        Ok(Self {
            name,
            identity,
            listener,
        })
    }

    fn start(self, genesis: &Genesis, addresses: &Addresses) -> Result<Owner> {
        // A full channel blocks the threads that read the sockets, which slows down their peers.
        let (events, receiver) = mpsc::sync_channel(256);
        let bot = Bot::new(
            self.name,
            &self.identity,
            genesis,
            addresses,
            events.clone(),
        )?;
        net::listen(self.listener, events.clone());
        Ok(Owner {
            name: self.name,
            id: self.identity.id(),
            events,
            thread: thread::spawn(move || bot.run(&receiver)),
        })
    }
}

/// The owner's handle to a running bot.
struct Owner {
    name: &'static str,
    id: BotId,
    events: SyncSender<Event>,
    thread: JoinHandle<std::result::Result<(), UsageError>>,
}

impl Owner {
    /// Runs `command` on the bot's thread, and returns its result.
    fn call<T: Send + 'static>(
        &self,
        command: impl FnOnce(&mut Bot) -> T + Send + 'static,
    ) -> Result<T> {
        let (sender, result) = mpsc::channel();
        let command = Box::new(move |bot: &mut Bot| _ = sender.send(command(bot)));
        self.events.send(Event::Command(command))?;
        Ok(result.recv()?)
    }

    fn wait_until(&self, condition: impl Fn(&Bot) -> bool + Copy + Send + 'static) -> Result {
        let deadline = Instant::now() + PATIENCE;
        while !self.call(move |bot| condition(bot))? {
            if Instant::now() > deadline {
                return Err(format!("{} has waited in vain", self.name).into());
            }
            thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    fn stop(self) -> Result {
        self.events.send(Event::Stop)?;
        Ok(self.thread.join().expect("the bot does not panic")?)
    }
}
