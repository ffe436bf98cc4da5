//! Reads factoids, karma and bans from files.
//!
//! [`entry`] converts a row of an export or a list. [`infobot`] reads the factoids of other bots,
//! which [`Facts::import`](crate::Facts::import) stores. [`catch_up`] and [`dating`] keep an import
//! from doubling or replacing the data of a member that is off, and [`exclusively`] from doubling
//! that of another import.
//!
//! ```
//! let factpack = interbot_chat::import::infobot(b"tea => <reply>Boil the water first.\n");
//! assert_eq!(factpack.facts[0].key, "tea");
//! ```

use interbot::UnixMillis;
use interbot::api::{Error, Json, MergeKind};

use crate::commands::karma_key;
use crate::facts::{CHANNEL_SEPARATOR, Fact, KeyScope};
use crate::{bans, facts, invalid, karma};

pub use crate::catch_up::{
    BACKDATING_MS, Dating, Requirement, catch_up, dating, is_dated_back, obstacle,
};
pub use crate::exclusion::exclusively;
pub use crate::facts::{date_factoids, factoid_entry};
pub use crate::rejection::Rejection;

const SEPARATORS: [&str; 3] = ["=>", "=is=>", "=are=>"];

/// Returns the kind of the namespace in which this crate keeps factoids, karma or bans, or `None`
/// for any other `namespace`.
#[must_use]
pub fn kind(namespace: &str) -> Option<MergeKind> {
    match namespace {
        facts::NAMESPACE => Some(MergeKind::LastWriterWins),
        karma::NAMESPACE => Some(MergeKind::Counter),
        bans::NAMESPACE => Some(MergeKind::PerAuthor),
        _ => None,
    }
}

/// Returns the key and value under which this crate finds a row that is imported at the time `now`.
///
/// | namespace | row |
/// | --- | --- |
/// | `chat-facts` | an exported factoid |
/// | `chat-karma` | a name in any case, or a mention such as `@bob`, and its score |
/// | `chat-bans` | an exported ban, or a mask and its reason; the importing bot endorses it |
/// | any other | anything, which is returned unchanged |
///
/// The key of a channel's factoid or score starts with the channel and two spaces.
///
/// # Errors
///
/// Returns an error if this crate would ignore the row, or if it bans nearly all users.
pub fn entry(
    namespace: &str,
    key: &str,
    value: &Json,
    now: UnixMillis,
) -> Result<(String, Json), Error> {
    match namespace {
        facts::NAMESPACE => facts::exported_entry(key, value),
        karma::NAMESPACE => {
            let (scope, key) = KeyScope::split(key);
            Ok((scope.stored(&karma_key(key)?), value.clone()))
        }
        bans::NAMESPACE => bans::imported_entry(key, value, now),
        _ => Ok((key.into(), value.clone())),
    }
}

/// The factoids of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Factpack {
    /// The factoids in the order of the file. Their keys and texts are not validated yet.
    pub facts: Vec<Fact>,
    /// The parts of the file that are not factoids.
    pub rejected: Vec<Rejection>,
    /// The number of lines that are comments.
    pub comments: u64,
    /// The line number and key of each of the `facts` that has a second reading: its key contains a
    /// separator, ends with `=`, or starts like a comment with `#` and a blank.
    pub ambiguous: Vec<(u64, String)>,
}

/// Reads an infobot factpack, which has one `KEY => TEXT` per line.
///
/// The separators `=is=>` and `=are=>` of infobot's dumps are accepted too. A line that is not
/// UTF-8 is rejected. Empty lines and comments, which start with `#` and have no separator, are
/// skipped. `<reply>`, `<action>` and `$who` keep their meaning.
#[must_use]
pub fn infobot(file: &[u8]) -> Factpack {
    let mut pack = Factpack::default();
    // The editors of classic Mac OS end lines with a carriage return alone.
    let line_end = if file.contains(&b'\n') { b'\n' } else { b'\r' };
    for (line, number) in file.split(|&byte| byte == line_end).zip(1_u64..) {
        let rejection = |message| Rejection::new(&format!("line {number}"), message);
        let Ok(line) = str::from_utf8(line) else {
            pack.rejected.push(rejection("the line is not UTF-8"));
            continue;
        };

        // `cat` keeps the byte order mark of each file.
        let line = line.trim_start_matches('\u{feff}').trim();

        match split_factoid(line) {
            Some((key, text)) => {
                let key = key.trim();
                if key.contains("=>") || key.ends_with('=') || is_like_comment(key) {
                    pack.ambiguous.push((number, key.into()));
                }
                pack.facts.push(Fact::new(key, text.trim(), ""));
            }
            None if line.is_empty() => {}
            None if line.starts_with('#') => pack.comments += 1,
            None => pack.rejected.push(rejection("expected `KEY => TEXT`")),
        }
    }
    pack
}

/// The key `#tea` is a channel, whereas `# tea` may be a line that was commented out.
fn is_like_comment(key: &str) -> bool {
    key.strip_prefix('#')
        .is_some_and(|rest| rest.starts_with(char::is_whitespace))
}

/// Splits a line at its first separator. Unless a tab is beside that, one between blanks takes
/// precedence, so that a key can contain an arrow.
fn split_factoid(line: &str) -> Option<(&str, &str)> {
    let splits = || {
        line.match_indices('=').filter_map(|(index, _)| {
            let (key, rest) = line.split_at(index);
            let text = SEPARATORS.iter().find_map(|it| rest.strip_prefix(it))?;
            Some((key, text))
        })
    };
    // The keys `=>` and `<=>` have no separator.
    let first = splits().find(|(key, _)| !key.is_empty() && !key.ends_with('<'));
    let is_aligned = |(key, text): &(&str, &str)| key.ends_with('\t') || text.starts_with('\t');
    let is_blank = |it: char| it.is_whitespace() && it != '\t';
    first
        .filter(is_aligned)
        .or_else(|| {
            splits().find(|(key, text)| key.ends_with(is_blank) && text.starts_with(is_blank))
        })
        .or_else(|| splits().next())
}

/// Checks the key of a score that is not from an export, and returns it without outer blanks.
///
/// [`entry`] takes whatever precedes two spaces for a channel, since a channel can have any name on
/// some platforms. In a list of scores, they can also be part of a name.
///
/// # Errors
///
/// Returns an error if two spaces follow anything but a channel of IRC or a room of Matrix.
pub fn listed_score(key: &str) -> Result<&str, Error> {
    let key = key.trim();
    let is_channel = |name: &str| name.starts_with(['#', '&', '+', '!']) && !name.contains(' ');
    let split = key.rsplit_once(CHANNEL_SEPARATOR);
    if split.is_none_or(|(channel, _)| is_channel(channel)) {
        return Ok(key);
    }
    Err(
        invalid("the two spaces can be part of a name, or follow a channel")
            .with_hint("write one space, or give the row the `kind` counter if it has a channel"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn factoid_is_split_at_the_separator_that_is_set_apart() {
        for (line, key, text) in [
            ("f\t=> x => y", "f", "x => y"),
            ("f =>\tx => y", "f", "x => y"),
            ("f\t=>x => y", "f", "x => y"),
            ("f=>\tx => y", "f", "x => y"),
            ("f\t=is=>\tx => y", "f", "x => y"),
            ("<=>\t=> compare", "<=>", "compare"),
            ("a <=> b => compare", "a <=> b", "compare"),
            ("f=>x=>y", "f", "x=>y"),
            ("hash=>{ a\t=> 1 }", "hash", "{ a\t=> 1 }"),
            ("=>\t=> fat comma", "=>", "fat comma"),
            ("#tea => a channel", "#tea", "a channel"),
            ("\n\u{feff}tea => hot", "tea", "hot"),
        ] {
            let facts = infobot(line.as_bytes()).facts;
            assert_eq!(facts, [Fact::new(key, text, "")], "{line}");
        }
    }

    #[test]
    fn factpack_yields_facts_and_rejected_lines() {
        let pack = infobot(b"\xef\xbb\xbf# drinks\r\ntea => hot => very\r\n\n<=> => spaceship\ncaf\xe9=>x\ncats =are=> a => b\nnonsense\n");
        let facts: Vec<_> = pack
            .facts
            .iter()
            .map(|fact| (&*fact.key, &*fact.text))
            .collect();
        assert_eq!(
            facts,
            [
                ("tea", "hot => very"),
                ("<=>", "spaceship"),
                ("cats", "a => b")
            ]
        );
        assert_eq!(
            pack.rejected,
            [
                Rejection::new("line 5", "the line is not UTF-8"),
                Rejection::new("line 7", "expected `KEY => TEXT`")
            ]
        );
        assert_eq!(infobot(b"tea => hot\rmilk => cold\r").facts.len(), 2);
    }
}
