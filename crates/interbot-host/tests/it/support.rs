//! Helpers for starting bots and waiting for them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;
use std::{fs, io};

use interbot::api::Warning;
use interbot::bytes::Bytes;
use interbot::prelude::*;
use interbot::{Identity, StorageItem};
use interbot_host::{Builder, MemoryStorage, Storage, random_seed};
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;

/// How long anything may take on a loaded computer.
pub(crate) const DEADLINE: Duration = Duration::from_secs(60);
pub(crate) const LOOPBACK: &str = "127.0.0.1:0";
pub(crate) const ADD: Command<(u32, u32), u32> = Command::new("add");

/// A temporary directory with the data directories of a test's bots.
pub(crate) struct Dirs(tempfile::TempDir);

impl Dirs {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub(crate) fn root(&self) -> &Path {
        self.0.path()
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.root().join(name)
    }

    /// Returns a builder for the bot `name` that does not listen.
    pub(crate) fn client(&self, name: &str) -> Builder {
        Builder::new(self.path(name)).name(name)
    }

    /// Returns a builder for the bot `name` that listens on loopback.
    pub(crate) fn bot(&self, name: &str) -> Builder {
        self.client(name).listen(LOOPBACK)
    }

    /// Starts `name` as the founder of a community.
    pub(crate) async fn create(&self, name: &str) -> Bot {
        start(self.bot(name).create()).await
    }

    /// Starts the members `ann` and `bob`.
    pub(crate) async fn pair(&self) -> [Bot; 2] {
        let ann = self.create("ann").await;
        let bob = join(self.bot("bob"), &ann).await;
        [ann, bob]
    }
}

pub(crate) fn new_identity() -> Identity {
    Identity::from_seed(random_seed())
}

/// Starts a bot, and waits until it is ready.
pub(crate) async fn start(builder: Builder) -> Bot {
    let bot = builder.start().await.unwrap();
    bot.ready_within(DEADLINE).await.unwrap();
    bot
}

/// Returns an invitation for a voter from `inviter`, as soon as it reaches a quorum.
pub(crate) async fn invite(inviter: &Bot) -> String {
    eventually(async || inviter.invite_as(api::InvitedRole::Voter).await.ok())
        .await
        .invitation
}

/// Returns an invitation to join without a vote, so that `inviter` remains the only voter.
pub(crate) async fn invite_learner(inviter: &Bot) -> String {
    let request = api::Invite::new().with_role(api::InvitedRole::Learner);
    inviter.request(request).await.unwrap().invitation
}

/// Starts a bot that `inviter` invites, and waits until it is ready.
pub(crate) async fn join(builder: Builder, inviter: &Bot) -> Bot {
    start(builder.join(invite(inviter).await)).await
}

/// Starts an applicant, and waits until it reports a problem that contains `expected`.
pub(crate) async fn assert_join_reports(builder: Builder, expected: &str) {
    let bot = builder.start().await.unwrap();
    eventually(async || {
        let error = bot
            .ready_within(Duration::from_millis(50))
            .await
            .unwrap_err();
        format!("{error:?}").contains(expected).then_some(())
    })
    .await;
    bot.stop().await.unwrap();
}

/// Checks what an applicant sends first to `observer`, which `founder` advertises as `localhost`.
pub(crate) async fn assert_first_bytes_name_only_localhost(
    dirs: &Dirs,
    founder: Builder,
    observer: TcpListener,
) {
    let founder = start(founder.create()).await;
    let applicant = dirs.client("applicant").join(invite(&founder).await);
    let _applicant = applicant.start().await.unwrap();
    let (mut stream, mut bytes) = (
        soon(observer.accept()).await.unwrap().0,
        Vec::with_capacity(4_096),
    );
    soon(stream.read_buf(&mut bytes)).await.unwrap();
    let text = String::from_utf8_lossy(&bytes).to_lowercase();
    assert!(
        text.contains("localhost") && !text.contains("interbot"),
        "{text:?}"
    );
}

pub(crate) async fn address(bot: &Bot) -> String {
    bot.status().await.unwrap().addresses.remove(0)
}

/// Waits for `future`, and panics after [`DEADLINE`].
pub(crate) async fn soon<F: IntoFuture>(future: F) -> F::Output {
    tokio::time::timeout(DEADLINE, future)
        .await
        .expect("timed out")
}

/// Calls `probe` until it returns a value, and panics after [`DEADLINE`].
pub(crate) async fn eventually<T>(mut probe: impl AsyncFnMut() -> Option<T>) -> T {
    soon(async {
        loop {
            match probe().await {
                Some(value) => return value,
                None => tokio::time::sleep(Duration::from_millis(25)).await,
            }
        }
    })
    .await
}

pub(crate) async fn put(bot: &Bot, key: &str, value: &str) {
    soon(bot.map("facts").put(key, &value)).await.unwrap();
}

pub(crate) async fn get(bot: &Bot, key: &str) -> Option<String> {
    soon(bot.map("facts").get(key)).await.unwrap()
}

/// Waits until `bot` reads `expected` under `key`.
pub(crate) async fn assert_replicated(bot: &Bot, key: &str, expected: &str) {
    eventually(async || {
        bot.map::<String>("facts")
            .get(key)
            .await
            .ok()?
            .filter(|value| value == expected)
    })
    .await;
}

/// Waits until `bot` reads `expected` as the karma of `rust`.
pub(crate) async fn assert_karma(bot: &Bot, expected: i64) {
    eventually(async || (bot.counter("karma").get("rust").await == Ok(expected)).then_some(()))
        .await;
}

/// Returns the contents of all files below `dir`, by path.
pub(crate) fn read_tree(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(read_tree(&path));
        } else if path.is_file() {
            files.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    files
}

/// Waits until `bot` reports damaged storage.
pub(crate) async fn damage_warning(bot: &Bot) -> Warning {
    let mut events = bot.events();
    eventually(async || match events.next().await.unwrap().unwrap() {
        Event::Warning(warning) if warning.kind == api::WarningKind::StorageCorrupted => {
            Some(warning)
        }
        _ => None,
    })
    .await
}

/// Returns the argument of [`rerun_test`] in the child process, and `None` in the parent.
pub(crate) fn child_argument() -> Option<String> {
    std::env::var("INTERBOT_TEST_CHILD").ok()
}

/// Returns a command that runs the current test in a new process, after the shell commands `setup`.
/// `wrapper` is a program, with its arguments, that runs the shell.
pub(crate) fn rerun_test(wrapper: &[&str], setup: &str, argument: &Path) -> std::process::Command {
    let mut command = std::process::Command::new("env");
    command
        .args(wrapper)
        .args([
            "sh",
            "-ec",
            &format!("{setup}\nexec \"$0\" --exact --include-ignored --nocapture \"$1\""),
        ])
        .arg(std::env::current_exe().unwrap())
        .arg(std::thread::current().name().unwrap())
        .env("INTERBOT_TEST_CHILD", argument);
    command
}

/// Runs `command`, which re-runs a test, and checks that the test ran and passed.
pub(crate) fn assert_child_passes(mut command: std::process::Command) {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(
        output.status.success() && text.contains("1 passed"),
        "{text}"
    );
}

/// A storage in memory whose writes can be held up.
#[derive(Clone, Default)]
pub(crate) struct GatedStorage {
    items: MemoryStorage,
    is_blocked: Arc<(Mutex<bool>, Condvar)>,
}

impl GatedStorage {
    pub(crate) fn set_blocked(&self, is_blocked: bool) {
        *self.is_blocked.0.lock().unwrap() = is_blocked;
        self.is_blocked.1.notify_all();
    }
}

impl Storage for GatedStorage {
    fn load(&mut self) -> io::Result<Vec<StorageItem>> {
        self.items.load()
    }

    fn read(&mut self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.items.read(key)
    }

    fn write(&mut self, items: &[StorageItem]) -> io::Result<()> {
        let (is_blocked, changed) = &*self.is_blocked;
        drop(
            changed.wait_timeout_while(is_blocked.lock().unwrap(), DEADLINE, |is_blocked| {
                *is_blocked
            }),
        );
        self.items.write(items)
    }
}
