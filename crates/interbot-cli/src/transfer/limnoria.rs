//! Reads the database of Limnoria's Factoids plugin, `data/CHANNEL/Factoids.db`.
//!
//! The file may come from anywhere. It is opened as <https://www.sqlite.org/security.html> advises,
//! and the time and memory for reading it are bounded by its size.

use std::collections::BTreeMap;

use interbot_chat::{Fact, Key, import};
use rusqlite::config::DbConfig;
use rusqlite::limits::Limit;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, MAIN_DB, Row};

const MAGIC: &[u8] = b"SQLite format 3\0";
/// The offset of the header byte that is 2 if the database uses a write-ahead log.
const READ_VERSION_OFFSET: usize = 19;
/// The maximum length of a row in bytes. An IRC message has 512.
const MAX_ROW_LEN: i32 = 100_000;
/// The maximum number of bytes of text, and of SQLite's instructions, for each byte of the file.
/// Keys can share texts, and columns can have defaults, so a small file can yield far more.
const MAX_EXPANSION: usize = 16;
const INSTRUCTIONS_PER_CALLBACK: u16 = 1_000;

/// The reason why a database cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("the file is not an SQLite database")]
    NotSqlite,
    #[error("the database uses a write-ahead log; copy it with `sqlite3 OLD .dump | sqlite3 NEW`")]
    WriteAheadLog,
    #[error(
        "the database has no ordinary table `{0}`, so it is not from Limnoria's Factoids plugin"
    )]
    MissingTable(&'static str),
    #[error("the database is damaged or incomplete")]
    Damaged,
    #[error("the database yields more than {MAX_EXPANSION} times its size in text")]
    TooLarge,
    #[error("cannot read the database: {0}")]
    Sqlite(#[from] rusqlite::Error),
}

/// Returns `true` if `file` starts like an SQLite database.
pub(super) fn is_sqlite(file: &[u8]) -> bool {
    file.starts_with(MAGIC)
}

/// Returns the factoids in the order of their keys' ids.
///
/// Several texts of one key are joined with `, or `, as Limnoria shows them. The author of the
/// first is kept, and the key is locked if any of them is. If several keys have the same texts, the
/// later ones become aliases of the first.
pub(super) fn read(file: &[u8]) -> Result<Vec<Fact>, ReadError> {
    let database = open(file)?;
    // A relation can outlive its key or its text. Limnoria ignores it then.
    let mut query = database.prepare(
        "SELECT keys.id, factoids.id, key, fact, added_by, locked FROM relations \
         CROSS JOIN keys ON keys.id = key_id CROSS JOIN factoids ON factoids.id = fact_id",
    )?;
    // Limnoria stores each spelling of a key separately, and merges them when it looks one up.
    let mut groups = BTreeMap::<String, BTreeMap<i64, (i64, Fact)>>::new();
    let (mut rows, mut budget) = (query.query([])?, file.len().saturating_mul(MAX_EXPANSION));
    while let Some(row) = rows.next()? {
        let mut fact = Fact::new(text(row, 2)?, text(row, 3)?, text(row, 4)?);
        fact.locked = matches!(row.get_ref(5)?, ValueRef::Integer(1..));
        let len = fact.key.len() + fact.text.len() + fact.by.len();
        budget = budget.checked_sub(len).ok_or(ReadError::TooLarge)?;
        let folded = fact
            .key
            .parse::<Key>()
            .map_or_else(|_| fact.key.clone(), |key| key.folded().into());
        groups
            .entry(folded)
            .or_default()
            .entry(row.get(1)?)
            .or_insert((row.get(0)?, fact));
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_key(|texts| texts.values().next().map(|(key_id, _)| *key_id));

    let (mut originals, mut facts) = (BTreeMap::<Vec<i64>, String>::new(), Vec::new());
    for texts in groups {
        let ids: Vec<i64> = texts.keys().copied().collect();
        let merged = texts
            .into_values()
            .map(|(_, fact)| fact)
            .reduce(|mut first, next| {
                first.text.extend([", or ", &next.text]);
                first.locked |= next.locked;
                first
            });
        let Some(mut fact) = merged else { continue };
        if let Some(original) = originals.get(&ids) {
            fact.text = format!("<alias>{original}");
        } else if let Ok(key) = fact.key.parse::<Key>() {
            originals.insert(ids, key.to_string());
        }
        facts.push(fact);
    }
    Ok(facts)
}

/// Opens a read-only copy of `file` in memory, and checks the tables that [`read`] uses.
fn open(file: &[u8]) -> Result<Connection, ReadError> {
    if !is_sqlite(file) {
        return Err(ReadError::NotSqlite);
    }
    // The latest changes would be in another file.
    if file.get(READ_VERSION_OFFSET) == Some(&2) {
        return Err(ReadError::WriteAheadLog);
    }
    let mut database = Connection::open_in_memory()?;
    database.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
    database.set_db_config(DbConfig::SQLITE_DBCONFIG_TRUSTED_SCHEMA, false)?;
    database.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_VIEW, false)?;
    database.set_limit(Limit::SQLITE_LIMIT_LENGTH, MAX_ROW_LEN)?;
    database.execute_batch("PRAGMA cell_size_check = ON; PRAGMA ignore_check_constraints = ON")?;
    let mut callbacks =
        file.len().saturating_mul(MAX_EXPANSION) / usize::from(INSTRUCTIONS_PER_CALLBACK);
    let is_exhausted = move || {
        callbacks = callbacks.saturating_sub(1);
        callbacks == 0
    };
    database.progress_handler(INSTRUCTIONS_PER_CALLBACK.into(), Some(is_exhausted))?;
    database.deserialize_read_exact(MAIN_DB, file, file.len(), true)?;

    for table in ["keys", "factoids", "relations"] {
        // Views, virtual tables and generated columns would run code from the file.
        let is_ordinary = database.query_row(
            "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = ?1 AND sql LIKE 'CREATE TABLE %') \
             AND NOT EXISTS (SELECT 1 FROM pragma_table_xinfo(?1) WHERE hidden)",
            [table],
            |row| row.get::<_, bool>(0),
        )?;
        if !is_ordinary {
            return Err(ReadError::MissingTable(table));
        }
        let check = format!("PRAGMA quick_check({table})");
        if database.query_row(&check, [], |row| row.get::<_, String>(0))? != "ok" {
            return Err(ReadError::Damaged);
        }
    }
    Ok(database)
}

/// Reads a column that should hold text. Old databases have Latin-1.
fn text(row: &Row<'_>, column: usize) -> rusqlite::Result<String> {
    Ok(row
        .get_ref(column)?
        .as_bytes()
        .map(import::decode)
        .unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Written by Limnoria's own plugin; see `make_factoids_db.py` beside it.
    const DATABASE: &[u8] = include_bytes!("../../tests/data/Factoids.db");

    /// Returns [`DATABASE`] after running `sql` on it.
    fn modified(sql: &str) -> Vec<u8> {
        let mut database = Connection::open_in_memory().unwrap();
        database
            .deserialize_read_exact(MAIN_DB, DATABASE, DATABASE.len(), false)
            .unwrap();
        database.execute_batch(sql).unwrap();
        database.serialize(MAIN_DB).unwrap().to_vec()
    }

    #[test]
    fn database_yields_texts_authors_locks_and_aliases() {
        let mut expected = vec![
            Fact::new("OpenTea", "a free recipe, or süß 🍵", "ann"),
            Fact::new("FAQ", "see the wiki", "bob"),
            Fact::new("questions", "<alias>FAQ", "bob"),
            Fact::new("long", "0123456789".repeat(300), "ann"),
        ];
        (expected[1].locked, expected[2].locked) = (true, true);
        expected
            .extend((0..150).map(|n| Fact::new(format!("key {n}"), format!("text {n}"), "cleo")));
        assert_eq!(read(DATABASE).unwrap(), expected);
    }

    #[test]
    fn unreadable_or_hostile_database_is_reported() {
        let endless = "WITH RECURSIVE n(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM n";
        let rows = |count: u32| format!("{endless} LIMIT {count})");
        let mut with_log = DATABASE.to_vec();
        with_log[READ_VERSION_OFFSET] = 2;
        for (file, expected) in [
            (b"tea => hot".to_vec(), "not an SQLite database"),
            (DATABASE[..DATABASE.len() / 2].to_vec(), "malformed"),
            (with_log, "write-ahead log"),
            (
                modified("DROP TABLE relations"),
                "no ordinary table `relations`",
            ),
            (
                modified(&format!(
                    "DROP TABLE keys; CREATE VIEW keys AS {endless}) SELECT id, 'k' AS key FROM n"
                )),
                "no ordinary table `keys`",
            ),
            (
                modified("ALTER TABLE keys ADD bomb AS (zeroblob(1e9))"),
                "no ordinary table `keys`",
            ),
            // All keys share one long text.
            (
                modified(
                    "UPDATE factoids SET fact = hex(zeroblob(20000)) WHERE id = 1; INSERT INTO relations (key_id, fact_id) SELECT id, 1 FROM keys",
                ),
                "times its size",
            ),
            // The join has a billion rows without text.
            (
                modified(&format!(
                    "DROP TABLE keys; CREATE TABLE keys AS {0} SELECT 1 AS id, '' AS key FROM n; \
                 DROP TABLE factoids; CREATE TABLE factoids AS SELECT id, '' AS fact, '' AS added_by, 0 AS locked FROM keys; \
                 INSERT INTO relations (key_id, fact_id) SELECT 1, 1 FROM keys",
                    rows(1_000)
                )),
                "interrupted",
            ),
        ] {
            let error = read(&file).unwrap_err().to_string();
            assert!(error.contains(expected), "{error} lacks {expected}");
        }
    }

    #[test]
    fn damage_to_any_page_header_is_reported_or_harmless() {
        let intact = read(DATABASE).unwrap();
        for page in 1..DATABASE.len() / 512 {
            let mut file = DATABASE.to_vec();
            // The number of cells.
            file[page * 512 + 3] ^= 1;
            assert!(
                read(&file).ok().is_none_or(|facts| facts == intact),
                "{page}"
            );
        }
    }
}
