//! Writes the fixtures of a new storage format, from simulated bots with real cryptography.

use std::fs;
use std::path::Path;

use interbot::StorageItem;
use interbot::api::{self, Allow, Event, InvitedRole, MergeKind, ProposedChange, Rules};
use interbot::sim::{BotRef, Network};
use interbot_host::{DataDir, Storage, write_key};

use super::{CONFIG, HOUR, PAGED_KEYS, SECOND, VERSIONS, blob, json, network};

pub(super) fn write_fixtures(dir: &Path) {
    write_voted(dir);
    write_fixed(dir);
    write_restored(dir);
}

fn write_fixed(dir: &Path) {
    let mut net = network();
    // The bots of a later simulation start before these.
    net.run_for(2 * HOUR);
    let bots = net.open_fixed("frozen", 2, |_| {});
    // The saved bot knows the address of the other only from its address book.
    net.dial(bots[1], bots[0]);
    net.run_for(10 * SECOND);
    save(&net, bots[0], &dir.join("fixed"));
}

fn write_restored(dir: &Path) {
    let mut net = network();
    let bot = net.open_founders(Rules::default(), 1, |_| {})[0];
    net.run_for(SECOND);
    // The only member is not synchronised in its first hour.
    net.call(bot, api::Put::new("map", "tea", json("hot")))
        .unwrap();
    net.crash(bot);
    for mark in StorageItem::restore_marks(&net.id(bot)) {
        net.overwrite_item(bot, mark);
    }
    save(&net, bot, &dir.join("restored"));
}

fn write_voted(dir: &Path) {
    let mut net = network();
    let founder = net.open_founders(Rules::default(), 1, |_| {})[0];
    let apply = |net: &mut Network| {
        let invite = api::Invite::new().with_role(InvitedRole::Voter);
        let invitation = net.call(founder, invite).unwrap();
        let bot = net.open_joining(invitation, |_| {});
        net.run_for(60 * SECOND);
        bot
    };
    let member = apply(&mut net);

    let allow = Allow::Only(vec!["bot0".into()]);
    net.request(member, api::RegisterCommand::new("ping").with_allow(allow));
    // The first call is evicted after a day, which leaves a horizon.
    for wait in [24 * HOUR, SECOND] {
        net.run_for(10 * SECOND);
        net.request(founder, api::Call::new("ping"));
        net.run_for(wait);
    }
    write_collections(&mut net, founder, member);
    // The running time is stored every hour.
    net.run_for(2 * HOUR);
    for bot in [founder, member] {
        net.call(bot, api::Publish::new("news", json("hello")))
            .unwrap();
    }
    net.request(member, api::Inbox::new());
    for body in ["unread", "read"] {
        net.call(founder, api::SendMessage::new("bot1", json(body)))
            .unwrap();
    }
    net.call(member, api::Invite::new()).unwrap();

    // The member does not vote on this application.
    let applicant = apply(&mut net);
    save(&net, applicant, &dir.join("applicant"));

    // This entry keeps a version in the future.
    net.set_clock_offset(founder, 86_400_000);
    net.call(founder, api::Put::new("set", "redated", json(true)))
        .unwrap();
    net.set_clock_offset(founder, 0);
    net.call(founder, api::Put::new("set", "redated", json(true)))
        .unwrap();
    net.run_for(5 * SECOND);

    // Without the founder, the message is not deleted, and consensus does not finish.
    net.partition(&[&[member]]);
    let read = net.delivered(member).iter().find_map(|it| match &it.event {
        Event::Message(message) if message.body == json("read") => Some(message.id.clone()),
        _ => None,
    });
    net.call(member, api::Acknowledge::new(read.unwrap()))
        .unwrap();
    net.request(
        member,
        api::Propose::new(ProposedChange::rename("bot1", "bob")),
    );
    net.run_for(20 * SECOND);
    save(&net, member, &dir.join("member"));
}

fn write_collections(net: &mut Network, founder: BotRef, member: BotRef) {
    for put in [
        api::Put::new("map", "blob", blob()),
        api::Put::new("map", "deleted", json("gone")),
        api::Put::new("map", "expiring", json("soon")).with_ttl_ms(86_400_000),
        api::Put::new("map", "tea", json("cold")),
        api::Put::new("set", "element", json(true)),
    ] {
        net.call(member, put).unwrap();
    }
    net.call(member, api::Delete::new("map", "deleted"))
        .unwrap();
    net.call(member, api::Append::new("log", json("record")))
        .unwrap();
    net.call(founder, api::Put::new("map", "tea", json("hot")))
        .unwrap();
    for (bot, amount) in [(founder, 5), (member, -2)] {
        net.call(bot, api::Increment::new("counter", "karma", amount))
            .unwrap();
        let put = api::Put::new("per-author", "ban", json("spam"));
        net.call(bot, put.with_kind(MergeKind::PerAuthor)).unwrap();
    }
    for version in 0..VERSIONS {
        for key in PAGED_KEYS {
            net.call(member, api::Put::new("history", key, json(version)))
                .unwrap();
        }
    }
}

/// Writes the disk of `bot` as the data directory `path`, with a backup next to it.
fn save(net: &Network, bot: BotRef, path: &Path) {
    fs::create_dir(path).unwrap();
    fs::write(path.join("config.toml"), CONFIG).unwrap();
    write_key(path.join("key"), &Network::identity_of(bot.index())).unwrap();
    let dir = DataDir::open(path).unwrap();
    let items: Vec<_> = net.stored_items(bot).cloned().collect();
    dir.storage().unwrap().write(&items).unwrap();
    // The fixture stands for a directory that is upgraded in place, but each test copies it.
    fs::remove_file(path.join("state/origin")).unwrap();
    for entry in fs::read_dir(path.join("state")).unwrap() {
        let file = entry.unwrap().path();
        if file.is_file() {
            let mut database = redb::Database::open(file).unwrap();
            database.compact(redb::CompactionMode::Maximum).unwrap();
        }
    }
    dir.back_up(path.with_extension("backup")).unwrap();
}
