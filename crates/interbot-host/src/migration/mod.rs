//! Moves a bot and its data to another community.

mod copy;
pub(crate) mod counters;
mod inherited;

use std::path::PathBuf;
use std::time::Duration;
use std::{fmt, fs};

use interbot::api::{Error, ErrorKind, Event};
use interbot::client::Bot;

pub use self::copy::{DroppedValue, MigrationReport, ValueKey};
pub use self::inherited::InheritedValue;
use crate::data_dir::{KEY, NEXT_STATE, install_next_state};
use crate::files::{self, DirLock};
use crate::runtime::{parse_invitation, unblock};
use crate::{Builder, DataDir, FileStorage, read_key};

/// The subdirectory of a data directory with the state in the new community.
const MIGRATION: &str = "migration";
/// How long a migration waits for the old community to commit the bot's departure.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(20);

/// A bot's move to another community, with its key and its data.
///
/// A second node with the same key applies to the new community, while the bot keeps running in the
/// old one. Nothing changes until [`finish`](Self::finish), so an application that is refused or
/// never answered costs nothing. Dropping the value suspends the move, and starting it again with
/// an invitation to the same community resumes it.
///
/// # Examples
///
/// ```no_run
/// use interbot_host::{Builder, Migration};
///
/// # async fn run(invitation: &str) -> Result<(), interbot::api::Error> {
/// let builder = || Builder::new("state").listen("0.0.0.0:7700");
/// let bot = builder().start().await?;
///
/// let migration = Migration::start("state", &bot, invitation, |builder| builder).await?;
/// // The vote can take days, and `bot` remains usable.
/// migration.admitted().await?;
/// println!("{}", migration.finish().await?);
///
/// let bot = builder().start().await?;
/// # Ok(()) }
/// ```
pub struct Migration {
    dir: PathBuf,
    /// The directory with the stored state of `applicant`.
    staging: PathBuf,
    current: Bot,
    applicant: Bot,
    configure: Box<dyn Fn(Builder) -> Builder + Send + Sync>,
}

impl fmt::Debug for Migration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Migration")
            .field("staging", &self.staging)
            .finish_non_exhaustive()
    }
}

impl Migration {
    /// Applies to the community of `invitation` for `bot`, which runs in the data directory `dir`.
    ///
    /// The migration starts nodes of its own, whose builders it passes to `configure`. That must
    /// set the bot's [proxy](Builder::proxy) and transports, if it has any, but no listener.
    ///
    /// # Errors
    ///
    /// Fails with [`ErrorKind::InvalidArgument`] if the invitation is malformed or to the bot's own
    /// community, or if `dir` is not the bot's, and with [`ErrorKind::InUse`] if another migration
    /// is running. Otherwise it fails like [`Builder::start`].
    pub async fn start(
        dir: impl Into<PathBuf>,
        bot: &Bot,
        invitation: &str,
        configure: impl Fn(Builder) -> Builder + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let (dir, status) = (dir.into(), bot.status().await?);
        let community = parse_invitation(invitation)?.community();
        let community: String = community
            .as_bytes()
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        if community == status.community {
            let error = Error::new(
                ErrorKind::InvalidArgument,
                "the invitation is to this bot's own community",
            );
            return Err(
                error.with_hint("to rejoin it, stop the bot and start it with the invitation")
            );
        }
        let (key, staging) = (dir.join(KEY), dir.join(MIGRATION).join(community));
        let (parent, path) = (dir.join(MIGRATION), staging.clone());
        let (identity, storage) = unblock(move || {
            let identity = read_key(&key)?;
            if identity.id() != status.bot.id {
                let message = format!("{} is not the key of the running bot", key.display());
                return Err(Error::new(ErrorKind::InvalidArgument, message));
            }
            files::create_private_dir(&parent).map_err(|error| files::error(&parent, &error))?;
            let storage = FileStorage::open(path, &identity, DirLock::acquire(&parent)?)?;
            Ok((identity, storage))
        })
        .await?;
        let builder = Builder::with_storage(identity, storage).name(status.bot.name);
        let applicant = configure(builder).join(invitation).start().await?;
        Ok(Self {
            dir,
            staging,
            current: bot.clone(),
            applicant,
            configure: Box::new(configure),
        })
    }

    /// Returns the node in the new community, whose status and events show the application's
    /// progress.
    #[must_use]
    pub const fn bot(&self) -> &Bot {
        &self.applicant
    }

    /// Waits until the new community has admitted the bot, and the bot has downloaded its data.
    ///
    /// # Errors
    ///
    /// Fails like [`Bot::ready`].
    pub async fn admitted(&self) -> Result<(), Error> {
        self.applicant.ready().await
    }

    /// Waits until the bot is [admitted](Self::admitted), stops it, copies its data, and switches
    /// the data directory to the new community. Afterwards, start the bot again.
    ///
    /// | in the old community | in the new one |
    /// | --- | --- |
    /// | A value in a map, by any author | It is written by this bot, unless the key has a value or was deleted there. |
    /// | The total of a counter | It is added. |
    /// | This bot's own value in a per-author namespace | It is written. |
    /// | Another member's value in a per-author namespace | This bot keeps it as an [`InheritedValue`]. `interbot-chat` uses these to keep shared bans in effect on this bot. |
    ///
    /// All values count against this bot's quota. If they exceed it, those of the member that has
    /// written the most are dropped, and reported.
    ///
    /// If several bots make the same move, a counter is added only once. If they move at the same
    /// time, it is too high until they are running again and have synchronised. Only moves from the
    /// same community are recognised: if one bot moves from A to C, and another from A to B and
    /// then to C, the totals of A are added twice.
    ///
    /// If the old community has other members, the bot leaves it. The old state is kept in the data
    /// directory.
    ///
    /// # Errors
    ///
    /// After an error or a crash, the directory belongs entirely to one of the two communities. If
    /// it is the old one, the migration can be repeated. The bot may have been stopped.
    pub async fn finish(self) -> Result<MigrationReport, Error> {
        self.admitted().await?;
        // The values are read from a private instance, so that the program cannot write after them.
        let _ = self.current.stop().await;
        let (dir, storage) = unblock(move || {
            let dir = DataDir::open(self.dir)?;
            let storage = dir.storage()?;
            Ok((dir, storage))
        })
        .await?;
        let old = Builder::with_storage(dir.identity().duplicate(), storage);
        let old = (self.configure)(old).start().await?;
        let next_state = dir.path().join(NEXT_STATE);
        let result = switch(&old, &self.applicant, self.staging, next_state).await;
        // Release the directory before returning, so that the caller can start the bot again.
        let _ = tokio::join!(old.stop(), self.applicant.stop());
        let mut report = result?;
        report.previous_state = unblock(move || {
            // What remains there is the lock, and the state of applications that were abandoned.
            let _ = fs::remove_dir_all(dir.path().join(MIGRATION));
            install_next_state(dir.path()).map_err(|error| files::error(dir.path(), &error))
        })
        .await?;
        Ok(report)
    }
}

/// Copies the data from `old` to `new`, commits the move by renaming the state of `new` from
/// `staging` to `next_state`, and leaves the old community.
async fn switch(
    old: &Bot,
    new: &Bot,
    staging: PathBuf,
    next_state: PathBuf,
) -> Result<MigrationReport, Error> {
    let mut report = copy::copy_values(old, new).await?;
    new.stop().await?;
    unblock(move || {
        files::rename(&staging, &next_state).map_err(|error| files::error(&staging, &error))
    })
    .await?;
    let status = old.status().await?;
    if status.is_member && status.members > 1 {
        report.is_still_member = !leave(old).await;
    }
    Ok(report)
}

/// Leaves the community of `bot`, and returns `true` if its members have confirmed that in time.
async fn leave(bot: &Bot) -> bool {
    let mut events = bot.events();
    let left = async {
        if bot.leave().await.ok()?.pending.is_none() {
            return Some(());
        }
        loop {
            if let Ok(Event::MemberRemoved { member, .. }) = events.next().await?
                && member.id == bot.id()
            {
                return Some(());
            }
        }
    };
    matches!(bot.timeout(LEAVE_TIMEOUT, left).await, Ok(Some(())))
}
