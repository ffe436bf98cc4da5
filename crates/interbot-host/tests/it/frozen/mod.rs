//! The data directories and backups of every released storage format still open.
//!
//! `tests/frozen/vN` in the repository has both for four bots, whose states exclude each other: a
//! `member` of a community that votes, an `applicant` to it, a bot with a `fixed` member list, and
//! a `restored` sole member. Their keys are the simulator's, and no secret. See "Frozen formats" in
//! `CONTRIBUTING.md`.

mod generate;
mod offline;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;
use std::{env, fs};

use interbot::api::{self, Event, JoinPhase, Json, MemberStatus, WarningKind};
use interbot::crypto::RustCrypto;
use interbot::sim::Network;
use interbot::{StorageItem, UnixMillis};
use interbot_host::{Backup, DataDir, Storage};
use tempfile::TempDir;

use self::offline::OfflineBot;
use crate::support::read_tree;

/// The storage format of the first release.
const FIRST_FORMAT: u8 = 4;
/// The start of the key of every kind of item. An item has the kind of its longest match.
const KINDS: [&str; 28] = [
    "addresses/",
    "command/call/",
    "command/horizon/",
    "data/blob/",
    "data/blob/history/",
    "data/entry/",
    "data/history/entry/",
    "data/history/policy",
    "data/history/summary/",
    "data/note/",
    "data/note/time",
    "data/restored",
    "data/unsynchronised",
    "heads/incarnation",
    "heads/member/",
    "join/contacts",
    "mail/",
    "membership/anchor",
    "membership/application",
    "membership/block/",
    "membership/genesis",
    "membership/local",
    "membership/log/",
    "membership/restored",
    "node/grantees",
    "node/settings",
    "posts/counter",
    "posts/cursor/",
];

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);
/// A time shortly after the simulated bots were saved.
const SOON: UnixMillis = UnixMillis(1_700_000_000_000 + (26 * 60 + 4) * 60_000);
const TEN_YEARS_LATER: UnixMillis = UnixMillis(SOON.0 + 3_653 * 86_400_000);
const CONFIG: &str = "no-listen = true\n";
/// These keys have [`VERSIONS`] values each, which fills a page of the history.
const PAGED_KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];
const VERSIONS: u32 = 54;

/// The directory of each format, the current one last. That one is written on request, and only if
/// it is missing.
static FORMATS: LazyLock<Vec<PathBuf>> = LazyLock::new(|| {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/frozen");
    let dir = |format| root.join(format!("v{format}"));
    let current = dir(StorageItem::FORMAT_VERSION);
    if !current.exists() {
        assert!(
            env::var_os("INTERBOT_WRITE_FIXTURES").is_some(),
            "the current storage format has no fixtures; set INTERBOT_WRITE_FIXTURES=1"
        );
        let temp = tempfile::tempdir().unwrap();
        generate::write_fixtures(temp.path());
        copy_tree(temp.path(), &current);
    }
    (FIRST_FORMAT..=StorageItem::FORMAT_VERSION)
        .map(dir)
        .collect()
});

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Directory,
    Backup,
}

impl Source {
    const ALL: [Self; 2] = [Self::Directory, Self::Backup];

    /// Returns a new data directory with the state of `bot` from the fixtures in `format`.
    fn install(self, format: &Path, bot: &str) -> TempDir {
        let (fixture, dir) = (format.join(bot), tempfile::tempdir().unwrap());
        println!("{self:?} of {}", fixture.display());
        match self {
            Self::Directory => copy_tree(&fixture, dir.path()),
            Self::Backup => {
                let backup = Backup::open(fixture.with_extension("backup")).unwrap();
                backup.restore(&dir).unwrap();
            }
        }
        let config = fs::read_to_string(dir.path().join("config.toml"));
        assert_eq!(config.unwrap(), CONFIG);
        dir
    }
}

fn for_each_copy(bot: &str, check: impl Fn(&Path, Source)) {
    for format in &*FORMATS {
        for source in Source::ALL {
            check(source.install(format, bot).path(), source);
        }
    }
}

/// Copies no permissions, because a checkout may be read-only.
fn copy_tree(from: &Path, to: &Path) {
    for (path, bytes) in read_tree(from) {
        let path = to.join(path.strip_prefix(from).unwrap());
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
}

fn items(dir: &Path) -> Vec<StorageItem> {
    let mut storage = DataDir::open(dir).unwrap().storage().unwrap();
    storage.load().unwrap()
}

fn network() -> Network {
    let mut net = Network::new(1);
    net.set_crypto(RustCrypto);
    net
}

fn json(value: impl serde::Serialize) -> Json {
    Json::encode(&value).unwrap()
}

fn blob() -> Json {
    json("large ".repeat(200))
}

fn member_names(bot: &mut OfflineBot) -> BTreeSet<String> {
    let members = bot.call(api::ListMembers::new());
    members.into_iter().map(|member| member.name).collect()
}

/// `expiring` is the entry of the map that depends on the clock.
fn assert_collections(bot: &mut OfflineBot, expiring: Option<(&str, Json)>) {
    let map = bot.call(api::Scan::new("map")).items;
    let map: Vec<_> = map.iter().map(|it| (&*it.key, it.value.clone())).collect();
    let expected = [Some(("blob", blob())), expiring, Some(("tea", json("hot")))];
    assert_eq!(map, Vec::from_iter(expected.into_iter().flatten()));
    for key in ["element", "redated"] {
        let element = bot.call(api::Get::new("set", key)).unwrap();
        assert_eq!(element.value, json(true));
    }
    let log = bot.call(api::ScanRecords::new("log")).items;
    assert_eq!((log.len(), &log[0].value), (1, &json("record")));
    assert_eq!(bot.call(api::GetCounter::new("counter", "karma")), 3);
    let endorsed = bot.call(api::GetEndorsed::new("per-author", "ban", 2));
    assert_eq!(endorsed.unwrap().value, json("spam"));
}

#[test]
fn current_format_has_every_kind_of_item() {
    for source in Source::ALL {
        let mut missing = BTreeSet::from(KINDS);
        for bot in ["member", "applicant", "fixed", "restored"] {
            for item in items(source.install(FORMATS.last().unwrap(), bot).path()) {
                let key = str::from_utf8(&item.key).unwrap();
                let matches = KINDS.into_iter().filter(|kind| key.starts_with(kind));
                missing.remove(matches.max().expect(key));
            }
        }
        assert!(missing.is_empty(), "{missing:?}");
    }
}

#[test]
fn member_keeps_its_membership_data_history_and_mail() {
    for_each_copy("member", |dir, source| {
        let mut bot = OfflineBot::start(dir, SOON);
        assert!(bot.deleted.is_empty(), "{:?}", bot.deleted);
        assert!(bot.dialled.iter().eq(["0"]), "{:?}", bot.dialled);
        assert!(member_names(&mut bot).iter().eq(["bot0", "bot1"]));
        let status = bot.call(api::GetStatus::new());
        assert_eq!(status.status, Some(MemberStatus::Voter));
        assert!(bot.call(api::GetMember::new("bot0")).last_seen.is_some());
        assert_eq!(bot.call(api::ListProposals::new()).len(), 1);
        assert_eq!(bot.call(api::GetHealth::new()).pending_submissions, 1);
        // A restore revokes unused invitations.
        let invitations = bot.call(api::ListInvitations::new());
        assert_eq!(invitations.len(), usize::from(source == Source::Directory));

        assert_collections(&mut bot, Some(("expiring", json("soon"))));
        for key in PAGED_KEYS {
            let history = bot.call(api::History::new("history", key)).into_iter();
            let values: Vec<_> = history.map(|it| it.entry.unwrap().value).collect();
            assert_eq!(values, Vec::from_iter((0..VERSIONS).rev().map(json)));
        }

        bot.call(api::Inbox::new());
        let mail = bot.events.iter().filter_map(|event| match event {
            Event::Message(message) => Some(message.body.clone()),
            _ => None,
        });
        assert_eq!(Vec::from_iter(mail), [json("unread")]);
    });
}

#[test]
fn member_reads_and_writes_ten_years_later() {
    for_each_copy("member", |dir, _| {
        let mut bot = OfflineBot::start(dir, TEN_YEARS_LATER);
        assert_collections(&mut bot, None);
        assert_eq!(bot.call(api::Increment::new("counter", "karma", 1)), 4);
    });
}

#[test]
fn applicant_keeps_its_application_and_contacts() {
    for_each_copy("applicant", |dir, _| {
        let mut bot = OfflineBot::start(dir, SOON);
        let joining = bot.call(api::GetStatus::new()).joining.unwrap();
        assert_eq!(joining.phase, JoinPhase::Connecting);
        assert!(bot.dialled.iter().eq(["0", "1"]), "{:?}", bot.dialled);
    });
}

#[test]
fn fixed_bot_keeps_its_members_and_their_addresses() {
    for_each_copy("fixed", |dir, _| {
        let mut bot = OfflineBot::start(dir, SOON);
        assert!(bot.deleted.is_empty(), "{:?}", bot.deleted);
        assert!(member_names(&mut bot).iter().eq(["bot0", "bot1"]));
        assert!(bot.dialled.iter().eq(["1"]), "{:?}", bot.dialled);
    });
}

#[test]
fn restored_bot_keeps_its_marks() {
    for_each_copy("restored", |dir, _| {
        let mut bot = OfflineBot::start(dir, SOON);
        assert!(bot.call(api::Resume::new()).was_restored);
        bot.deleted.sort();
        assert_eq!(bot.deleted, ["data/restored", "membership/restored"]);
    });
}

/// This is the only effect of another member's stored HEAD.
#[test]
fn fixed_bot_tells_a_member_of_its_rollback() {
    let is_told = |items: Vec<StorageItem>| {
        let mut net = network();
        let bots = net.open_fixed("frozen", 2, |_| {});
        net.run_for(SECOND);
        net.replace_disk(bots[0], true);
        for item in items {
            net.overwrite_item(bots[0], item);
        }
        net.try_restart(bots[0]).unwrap();
        net.run_for(60 * SECOND);
        let mut events = net.delivered(bots[1]).iter().map(|it| &it.event);
        events.any(|it| matches!(it, Event::Warning(it) if it.kind == WarningKind::Rollback))
    };
    for_each_copy("fixed", |dir, _| {
        let mut items = items(dir);
        assert!(is_told(items.clone()));
        items.retain(|item| !item.key.starts_with(b"heads/member/"));
        assert!(!is_told(items));
    });
}
