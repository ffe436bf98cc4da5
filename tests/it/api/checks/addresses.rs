//! Which addresses of other members a bot uses, and which it passes on.

use std::sync::{Arc, Mutex};

use interbot::bytes::Bytes;
use interbot::internal::protocol::overlay::Contacts;
use interbot::internal::storage::{decode_item, encode_item};
use interbot::{BotId, Direction, LinkId, Monitor};

use super::*;

const DAN: usize = 3;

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

fn admit(hosts: &mut Hosts, bot: usize) {
    let invitation = hosts.ok(ANN, api::Invite::new());
    hosts.start(bot, join(&invitation));
    hosts.run(5 * SECOND);
}

fn advertise(hosts: &mut Hosts, bot: usize, addresses: &[&str]) {
    let addresses = addresses.iter().map(ToString::to_string);
    hosts.ok(bot, api::SetAddresses::new(addresses.collect()));
    hosts.run(2 * SECOND);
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
fn addresses_in_a_head_with_a_lower_version_count_if_it_comes_from_its_author() {
    let mut hosts = Hosts::fixed(2);
    hosts.run(3 * SECOND);

    // Raise the stored incarnation, which follows Bob's id, as if he had lost his storage since.
    let is_address = |item: &&StorageItem| item.key.starts_with(b"addresses/");
    let StorageItem { key, value } = hosts
        .net
        .stored_items(at(ANN))
        .find(is_address)
        .unwrap()
        .clone();
    let mut body = decode_item(&id(ANN), &key, &value).unwrap().to_vec();
    body[32..40].fill(0x7f);
    let value = encode_item(&id(ANN), &key, &body);
    hosts
        .net
        .overwrite_item(at(ANN), StorageItem { key, value });
    hosts.start(ANN, Start::Resume);
    hosts.ok(ANN, api::Ready::new());

    advertise(&mut hosts, BOB, &["moved"]);
    hosts.crash(BOB);
    hosts.run(5 * SECOND);
    assert_eq!(hosts.dials(ANN).pop(), Some(("moved".into(), true)));
}

#[test]
fn new_addresses_of_a_member_end_its_backoff() {
    // Bob and Cat hear of each other through Ann. Nobody listens at "eve".
    let mut hosts = Hosts::fixed(3);
    advertise(&mut hosts, BOB, &[]);
    advertise(&mut hosts, CAT, &["eve"]);
    hosts.ok(BOB, api::Disconnect::new("cat"));
    hosts.run(60 * SECOND);
    let dials = hosts.dials(BOB).len();
    let has_failed_again = (0..30).any(|_| {
        hosts.run(SECOND);
        hosts.dials(BOB).len() > dials
    });
    assert!(has_failed_again);

    advertise(&mut hosts, CAT, &["cat"]);
    assert!(hosts.ok(BOB, api::GetMember::new("cat")).is_linked);
}

#[test]
fn address_of_the_source_of_a_checkpoint_is_used_for_nobody_else() {
    let mut hosts = Hosts::founder();
    hosts.ok(ANN, admission(BOB));
    let source = format!("{}@cat", id(CAT));
    hosts.send(
        ANN,
        api::FetchCheckpoint::new(unknown_checkpoint(9)).with_source(source),
    );
    hosts.error(ANN, api::Connect::new(id(BOB).to_string(), "bob"));
    assert!(hosts.net.dials(at(ANN)).iter().all(|dial| dial.len() == 1));
}

#[test]
fn former_member_dials_nobody_and_reports_no_presence() {
    let mut hosts = Hosts::with_bob_as(InvitedRole::Learner);
    let feed = hosts.subscribe(BOB, api::Events::new());
    hosts.ok(BOB, api::Leave::new());
    let dials = hosts.dials(BOB);
    hosts.run(60 * SECOND);
    assert_eq!(hosts.dials(BOB), dials);
    assert_eq!(hosts.event_names(BOB, feed, "presence").len(), 0);
}

fn stored_addresses(hosts: &Hosts, bot: usize) -> Vec<StorageItem> {
    let items = hosts.net.stored_items(at(bot));
    items
        .filter(|item| item.key.starts_with(b"addresses/"))
        .cloned()
        .collect()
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
fn end_of_a_download_keeps_the_member_link_with_its_source() {
    let mut hosts = Hosts::with_bob_as(InvitedRole::Learner);
    let feed = hosts.subscribe(BOB, api::Events::new());
    let fetch = api::FetchCheckpoint::new(unknown_checkpoint(9));
    hosts.error(BOB, fetch.with_source("ann@ann".to_string()));
    assert_eq!(hosts.event_names(BOB, feed, "link").len(), 0);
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
