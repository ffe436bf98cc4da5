//! The dates of the rows that have none.

use std::collections::HashMap;
use std::time::Duration;

use interbot::UnixMillis;
use interbot::api::{self, BatchEntry, MergeKind};
use interbot_chat::import::{BACKDATING_MS, Dating, dating};
use interbot_host::transfer::scan_entries;

use super::catch_up::announcer;
use crate::error::Result;
use crate::output::now;
use crate::session::Session;

/// Dates the undated `entries` of a map back, and returns `true`, if another member may have keys
/// that this bot cannot skip. With the present time, they would replace that member's values.
///
/// Suppose that an import wrote q1 to q3 on Monday, Cleo's bot has been off since Tuesday, and the
/// file now also has q4. That row is dated a millisecond after q3, so it follows q3 in a log, and
/// still loses to what Cleo's bot has written since.
pub(super) async fn date_back(
    session: &Session,
    namespace: &str,
    entries: &mut [BatchEntry],
    timeout: Duration,
) -> Result<bool> {
    let bot = &session.client;
    if entries.iter().all(|entry| entry.written_at.is_some()) {
        return Ok(false);
    }
    let Dating::Back { latest } = dating(bot, timeout, announcer(session)).await? else {
        return Ok(false);
    };

    // A value that this bot wrote while a member was away may be newer than that member's.
    let local = bot.request(api::GetStatus::new()).await?.bot.id;
    let mut stored = scan_entries(bot, namespace, MergeKind::LastWriterWins, "").await?;
    stored.retain(|it| it.author.id == local && it.written_at < latest);
    let stored: HashMap<_, _> = stored.iter().map(|it| (&it.key, it)).collect();

    let mut date = UnixMillis(now().0.saturating_sub(BACKDATING_MS));
    for entry in entries {
        entry.written_at.get_or_insert(date);
        if let Some(earlier) = stored.get(&entry.key)
            && earlier.value.clone().normalised() == entry.value.clone().normalised()
        {
            date = date.max(UnixMillis(earlier.written_at.0 + 1));
        }
    }
    Ok(true)
}
