//! The other members that an inviter names to its applicant as fallbacks (M-54).

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use interbot::bytes::Bytes;
use interbot::internal::protocol::overlay::Contacts;
use interbot::{BotId, Direction, LinkId, Monitor};

use super::*;

/// Records the members in each list of fallbacks that a bot sends.
#[derive(Debug, Default)]
struct SentFallbacks(Mutex<Vec<Vec<BotId>>>);

impl SentFallbacks {
    /// Starts `bot` with a new monitor.
    fn start(hosts: &mut Hosts, bot: usize, start: Start) -> Arc<Self> {
        let monitor = Arc::new(Self::default());
        let mut options = options(bot, start);
        options.monitors.push(monitor.clone());
        hosts.open(bot, options).expect("the bot starts");
        monitor
    }

    fn take(&self) -> Vec<Vec<BotId>> {
        std::mem::take(&mut self.0.lock().expect("not poisoned"))
    }
}

impl Monitor for SentFallbacks {
    fn on_message(&self, _: LinkId, _: Option<BotId>, direction: Direction, message: &Bytes) {
        if let (Direction::Outbound, Ok(Contacts(list))) = (direction, Contacts::decode(message)) {
            let members = list.iter().map(|contact| contact.id).collect();
            self.0.lock().expect("not poisoned").push(members);
        }
    }
}

#[test]
fn fallbacks_are_the_other_members_that_are_present_and_have_an_address() {
    let mut hosts = Hosts::default();
    let sent = SentFallbacks::start(&mut hosts, ANN, create());
    admit(&mut hosts, BOB);
    assert!(sent.take().is_empty());
    admit(&mut hosts, CAT);
    assert_eq!(sent.take(), [[id(BOB)]]);

    advertise(&mut hosts, BOB, &[]);
    admit(&mut hosts, DAN);
    assert_eq!(sent.take(), [[id(CAT)]]);

    hosts.crash(CAT);
    admit(&mut hosts, 4);
    assert_eq!(sent.take(), [[id(DAN)]]);
}

#[test]
fn outdated_bot_names_no_fallbacks() {
    let mut hosts = Hosts::default();
    let mut upgraded = options(ANN, create());
    upgraded.simulate_next_version = true;
    hosts.open(ANN, upgraded).unwrap();
    admit(&mut hosts, BOB);
    admit(&mut hosts, CAT);
    let sent = SentFallbacks::start(&mut hosts, BOB, Start::Resume);
    hosts.run(5 * SECOND);

    // Cat becomes outdated too, and then asks Bob for restricted links.
    let mut rules = hosts.ok(ANN, api::GetRules::new());
    rules.protocol_version += 1;
    hosts.ok(ANN, api::Propose::new(ProposedChange::amend(rules)));
    hosts.run(30 * SECOND);
    assert!(sent.take().is_empty());
}

#[test]
fn fallback_does_not_replace_signed_addresses() {
    let mut hosts = Hosts::with_bob_as(InvitedRole::Learner);
    admit(&mut hosts, CAT);
    let signed = stored_addresses(&hosts, CAT);

    hosts.ok(CAT, api::Leave::new());
    admit(&mut hosts, CAT);
    hosts.ok(ANN, api::Vote::new("3", Choice::Yes));
    hosts.ok(CAT, api::Ready::new());
    assert_eq!(stored_addresses(&hosts, CAT), signed);
}

#[test]
fn fallback_that_leaves_before_the_admission_is_forgotten() {
    let mut hosts = Hosts::pair();
    admit(&mut hosts, CAT);
    hosts.ok(BOB, api::Vote::new("2", Choice::Yes));
    hosts.run(5 * SECOND);
    admit(&mut hosts, DAN);
    hosts.ok(CAT, api::Leave::new());
    hosts.ok(BOB, api::Vote::new("3", Choice::Yes));
    hosts.run(5 * SECOND);
    assert_eq!(stored_addresses(&hosts, DAN).len(), 2);
}

#[test]
fn member_is_not_named_as_its_own_fallback() {
    let mut hosts = Hosts::default();
    let sent = SentFallbacks::start(&mut hosts, ANN, create());
    admit(&mut hosts, BOB);
    admit(&mut hosts, CAT);
    sent.take();

    // Bob stays present while a copy without storage asks for the ledger.
    let invitation = hosts.ok(ANN, api::Invite::new().with_role(InvitedRole::Rejoin));
    let copy = hosts.net.copy_bot(at(BOB));
    hosts.net.crash(copy);
    hosts.net.erase_items(copy, b"");
    hosts
        .net
        .reconfigure(copy, move |options| options.start = join(&invitation));
    hosts.net.try_restart(copy).unwrap();
    hosts.run(SECOND);
    assert_eq!(sent.take(), [[id(CAT)]]);
}

#[test]
fn old_head_does_not_replace_a_confirmed_fallback_after_a_restart() {
    let mut hosts = Hosts::with_bob_as(InvitedRole::Learner);
    advertise(&mut hosts, BOB, &["obsolete"]);
    admit(&mut hosts, CAT);

    // Cat misses Bob's move. Dan learns the new address from Ann, and then from Bob's HEAD.
    hosts.net.partition(&[&[at(CAT)]]);
    advertise(&mut hosts, BOB, &["bob"]);
    admit(&mut hosts, DAN);

    hosts.net.partition(&[&[at(CAT), at(DAN)]]);
    hosts.start(DAN, Start::Resume);
    hosts.run(30 * SECOND);
    assert!(hosts.ok(DAN, api::GetMember::new("cat")).is_linked);

    let is_obsolete = |item: &StorageItem| item.value.windows(8).any(|text| text == b"obsolete");
    assert!(stored_addresses(&hosts, CAT).iter().any(is_obsolete));
    assert!(!stored_addresses(&hosts, DAN).iter().any(is_obsolete));
}

/// Counts the lists of fallbacks on a bot's links.
#[derive(Debug, Default)]
struct FallbackLists(AtomicUsize);

impl Monitor for FallbackLists {
    fn on_message(&self, _: LinkId, _: Option<BotId>, _: Direction, message: &Bytes) {
        self.0
            .fetch_add(Contacts::decode(message).is_ok().into(), Relaxed);
    }
}

#[test]
fn only_an_invited_applicant_gets_fallbacks_and_it_stores_them_until_its_admission() {
    let mut hosts = Hosts::pair();
    let expired = hosts.ok(ANN, api::Invite::new().with_lifetime_ms(1));
    let valid = hosts.ok(ANN, api::Invite::new());
    hosts.run(3 * SECOND);
    for (bot, invitation, stored) in [(4, expired, 0), (CAT, valid, 1)] {
        let lists = Arc::new(FallbackLists::default());
        let mut options = options(bot, join(&invitation));
        options.monitors.push(lists.clone());
        hosts.open(bot, options).unwrap();
        hosts.run(SECOND);
        assert_eq!(lists.0.load(Relaxed), stored);
        assert_eq!(hosts.count_stored(bot, "join/contacts"), stored);
    }
    assert_eq!(
        hosts.error(4, api::Ready::new()).message,
        "this bot's application has failed"
    );

    // The admission happens in Cat's absence, and no HEAD of Bob is left when she returns.
    hosts.crash(CAT);
    hosts.ok(BOB, api::Vote::new("2", Choice::Yes));
    hosts.run(SECOND);
    hosts.crash(BOB);
    for bot in [ANN, CAT] {
        hosts.start(bot, Start::Resume);
    }
    hosts.run(10 * SECOND);
    assert_eq!(hosts.count_stored(CAT, "join/contacts"), 0);
    assert_eq!(hosts.count_stored(CAT, "addresses/"), 2);
    assert!(hosts.dials(CAT).contains(&("bob".into(), true)));
}
