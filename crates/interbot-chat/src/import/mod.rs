//! Reads the factoids of other bots. [`Facts::import`](crate::Facts::import) stores them.
//!
//! ```
//! let factpack = interbot_chat::import::infobot(b"tea => <reply>Boil the water first.\n");
//! assert_eq!(factpack.facts[0].key, "tea");
//! ```

mod sqlite;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::facts::{ALIAS_TAG, Fact, Key};

/// The factoids of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Factpack {
    /// The factoids in the order of the file. Their keys and texts are not validated yet.
    pub facts: Vec<Fact>,
    /// The parts of the file that are not factoids.
    pub rejected: Vec<Rejection>,
}

/// An item that cannot be imported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(
    feature = "schemars",
    derive(schemars::JsonSchema),
    schemars(rename = "ChatRejection")
)]
pub struct Rejection {
    /// The key, the mask or the position in the file.
    pub item: String,
    /// The reason, in English.
    pub message: String,
}

impl Rejection {
    pub(crate) fn new(item: &str, message: impl ToString) -> Self {
        Self {
            item: crate::text::excerpt(item, 140),
            message: message.to_string(),
        }
    }
}

/// The reason why a file cannot be read at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ParseError {
    /// The file does not start with an SQLite header.
    #[error("the file is not an SQLite database")]
    NotSqlite,
    /// The database uses a write-ahead log or UTF-16. Limnoria creates neither.
    #[error(
        "the database uses a write-ahead log or UTF-16; copy it with `sqlite3 OLD .dump | sqlite3 NEW`"
    )]
    UnsupportedSqlite,
    /// The file is truncated or damaged, or was copied during a write.
    #[error("the database is damaged or incomplete")]
    CorruptSqlite,
    /// The database lacks this table.
    #[error("the database has no table `{0}`, so it is not from Limnoria's Factoids plugin")]
    MissingTable(&'static str),
}

/// Returns `true` if `file` starts like an SQLite database, and so is a case for [`limnoria`].
#[must_use]
pub fn is_sqlite(file: &[u8]) -> bool {
    file.starts_with(sqlite::MAGIC)
}

/// Reads the database of Limnoria's Factoids plugin, `data/CHANNEL/Factoids.db`.
///
/// Several texts of one key are joined with `, or `, as Limnoria shows them. The author of the
/// first is kept, and the key is locked if any of them is. If several keys have the same texts, the
/// later ones become aliases of the first.
///
/// # Errors
///
/// Returns an error if `file` is not such a database.
pub fn limnoria(file: &[u8]) -> Result<Factpack, ParseError> {
    let mut database = sqlite::Database::open(file)?;
    let keys = database.table("keys")?;
    let factoids = database.table("factoids")?;
    let mut relations = database.table("relations")?;
    relations.sort_by_key(|relation| relation.integer(2));
    fn find(rows: &[sqlite::Row], id: Option<i64>) -> Option<&sqlite::Row> {
        rows.get(rows.binary_search_by_key(&id?, |row| row.id).ok()?)
    }

    // Limnoria stores each spelling of a key separately, and merges them when it looks one up.
    let mut groups: BTreeMap<String, (&sqlite::Row, Vec<&sqlite::Row>)> = BTreeMap::new();
    for relation in &relations {
        // A relation can outlive its key or its text. Limnoria ignores it then.
        if let Some(key) = find(&keys, relation.integer(1))
            && let Some(factoid) = find(&factoids, relation.integer(2))
        {
            let name = key.text(1).unwrap_or_default();
            let folded = name
                .parse::<Key>()
                .map_or(name.to_owned(), |key| key.folded().to_owned());
            groups
                .entry(folded)
                .or_insert((key, Vec::new()))
                .1
                .push(factoid);
        }
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_key(|(key, _)| key.id);

    let mut originals: BTreeMap<Vec<i64>, &str> = BTreeMap::new();
    let mut pack = Factpack::default();
    for (key, mut rows) in groups {
        rows.dedup_by_key(|row| row.id);
        let (key, ids) = (
            key.text(1).unwrap_or_default(),
            rows.iter().map(|row| row.id).collect(),
        );
        let text = match originals.get(&ids) {
            Some(original) => format!("{ALIAS_TAG}{original}"),
            None => rows
                .iter()
                .filter_map(|row| row.text(3))
                .collect::<Vec<_>>()
                .join(", or "),
        };
        if key.parse::<Key>().is_ok() {
            originals.entry(ids).or_insert(key);
        }
        let mut fact = Fact::new(key, text, rows[0].text(1).unwrap_or_default());
        fact.locked = rows
            .iter()
            .any(|row| row.integer(4).is_some_and(|locked| locked != 0));
        pack.facts.push(fact);
    }
    Ok(pack)
}

/// Reads an infobot factpack, which has one `KEY => TEXT` per line.
///
/// The separators `=is=>` and `=are=>` of infobot's dumps are accepted too. Lines are UTF-8, or
/// else Latin-1. Empty lines and comments, which start with `#` and have no separator, are skipped.
/// `<reply>`, `<action>` and `$who` keep their meaning.
#[must_use]
pub fn infobot(file: &[u8]) -> Factpack {
    let file = file.strip_prefix("\u{feff}".as_bytes()).unwrap_or(file);
    let mut pack = Factpack::default();
    for (index, line) in file.split(|&byte| byte == b'\n').enumerate() {
        let line = decode(line);
        let line = line.trim();
        let first = |separators: &[&str]| {
            let splits = separators
                .iter()
                .filter_map(|separator| line.split_once(separator));
            splits.min_by_key(|(key, _)| key.len())
        };
        // A separator with spaces takes precedence, so that a key can be `<=>`.
        match first(&[" => ", " =is=> ", " =are=> "]).or_else(|| first(&["=>", "=is=>", "=are=>"]))
        {
            Some((key, text)) => pack.facts.push(Fact::new(key.trim(), text.trim(), "")),
            None if line.is_empty() || line.starts_with('#') => {}
            None => pack.rejected.push(Rejection::new(
                &format!("line {}", index + 1),
                "expected `KEY => TEXT`",
            )),
        }
    }
    pack
}

/// Decodes UTF-8, and falls back to Latin-1 as IRC clients do.
fn decode(bytes: &[u8]) -> String {
    str::from_utf8(bytes).map_or_else(
        |_| bytes.iter().copied().map(char::from).collect(),
        str::to_owned,
    )
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Written by Limnoria's own plugin; see `make_factoids_db.py` beside it.
    const DATABASE: &[u8] = include_bytes!("../../tests/data/Factoids.db");

    #[test]
    fn limnoria_database_yields_texts_authors_locks_and_aliases() {
        let facts = limnoria(DATABASE).unwrap().facts;
        let locked = Fact {
            locked: true,
            ..Fact::new("FAQ", "see the wiki", "bob")
        };
        assert_eq!(
            facts[..4],
            [
                Fact::new("OpenTea", "a free recipe, or süß 🍵", "ann"),
                locked.clone(),
                Fact {
                    key: "questions".into(),
                    text: "<alias>FAQ".into(),
                    ..locked
                },
                Fact::new("long", "0123456789".repeat(300), "ann"),
            ]
        );
        let rest: Vec<Fact> = (0..150)
            .map(|n| Fact::new(format!("key {n}"), format!("text {n}"), "cleo"))
            .collect();
        assert_eq!(facts[4..], rest);
    }

    #[test]
    fn unreadable_database_is_reported() {
        assert_eq!(limnoria(b"tea => hot"), Err(ParseError::NotSqlite));
        assert_eq!(
            limnoria(&DATABASE[..DATABASE.len() / 2]),
            Err(ParseError::CorruptSqlite)
        );
        let mut with_log = DATABASE.to_vec();
        with_log[18] = 2;
        assert_eq!(limnoria(&with_log), Err(ParseError::UnsupportedSqlite));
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
                ("café", "x"),
                ("cats", "a => b")
            ]
        );
        assert_eq!(
            pack.rejected,
            [Rejection::new("line 7", "expected `KEY => TEXT`")]
        );
    }

    proptest! {
        #[test]
        fn damaged_database_does_not_panic(damage in prop::collection::vec((0..DATABASE.len() / 512, 0..128usize, any::<u8>()), 1..6)) {
            let mut file = DATABASE.to_vec();
            for (page, offset, byte) in damage {
                file[page * 512 + offset] = byte;
            }
            if let Ok(pack) = limnoria(&file) {
                prop_assert!(pack.facts.len() <= file.len());
            }
        }
    }
}
