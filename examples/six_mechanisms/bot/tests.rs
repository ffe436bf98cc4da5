//! Tests of the limits on links. The event loop does not run, so no time passes for the bot.

use std::io::Read;
use std::net::TcpListener;
use std::sync::mpsc;

use interbot::membership::Rules;

use super::*;
use crate::Result;

/// Runs the tests. The program is itself a test, so it has no harness.
pub(crate) fn run() -> Result {
    let ann = Identity::from_seed([1; 32]);
    let bob = Identity::from_seed([2; 32]);
    let founders = [(&ann, "ann"), (&bob, "bob")];
    let genesis = Genesis::create(Rules::default(), [0; 16], "", &founders, &RustCrypto)?;
    let bobs_config = LinkConfig::new(&bob, genesis.community());
    let (events, _receiver) = mpsc::sync_channel(256);
    let start_ann = || Bot::new("ann", &ann, &genesis, &Addresses::new(), events.clone());

    member_replaces_the_oldest_idle_stranger(start_ann()?, &bobs_config)?;
    third_link_of_a_member_replaces_its_first(start_ann()?, &bobs_config)
}

fn member_replaces_the_oldest_idle_stranger(mut bot: Bot, member: &LinkConfig) -> Result {
    let mut sockets = Vec::new();
    for _ in 0..MAX_STRANGERS {
        sockets.push(connect(&mut bot)?);
    }
    let strangers = bot.link_ids();
    assert_eq!(strangers.len(), MAX_STRANGERS);

    sockets.push(open_link(&mut bot, member)?);
    assert_eq!(bot.links_with(|peer| peer.is_none()), strangers[1..]);
    assert!(bot.may_share_on(bot.last_link));
    Ok(())
}

fn third_link_of_a_member_replaces_its_first(mut bot: Bot, member: &LinkConfig) -> Result {
    let mut sockets = Vec::new();
    for _ in 0..3 {
        sockets.push(open_link(&mut bot, member)?);
    }
    assert_eq!(bot.link_ids(), [LinkId(2), LinkId(3)]);
    Ok(())
}

/// Lets `bot` accept a stream. Returns the client's end.
fn connect(bot: &mut Bot) -> Result<TcpStream> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let socket = TcpStream::connect(listener.local_addr()?)?;
    bot.on_accepted(listener.accept()?.0);
    bot.execute_actions()?;
    Ok(socket)
}

/// Lets `bot` accept a stream, and completes the handshake on it. Returns the client's end.
fn open_link(bot: &mut Bot, client: &LinkConfig) -> Result<TcpStream> {
    let mut socket = connect(bot)?;
    socket.set_read_timeout(Some(crate::PATIENCE))?;
    let now = bot.now.instant;
    let server = bot.voting.id();
    let mut link = Link::dial(client.clone(), now, random(), ChannelBinding::None, server);

    while !link.is_open() {
        while let Output::Do(LinkAction::Send(bytes)) = link.poll() {
            bot.tell_link(bot.last_link, LinkInput::Bytes(&bytes))?;
            bot.execute_actions()?;
        }

        let mut buffer = [0; 4_096];
        let len = socket.read(&mut buffer)?;
        assert_ne!(len, 0, "the bot has closed the stream");
        link.handle(now, LinkInput::Bytes(&buffer[..len]))?;
    }
    Ok(socket)
}
