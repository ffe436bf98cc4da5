//! The subcommands `import` and `export`, which move the values of a namespace to and from files.
//!
//! A namespace has a *kind*, which says how writes merge. In a map, the last writer wins. In a
//! per-author namespace, each member has its own value for a key. In a counter, the increments of
//! all members add up.

mod author;
mod catch_up;
mod csv;
mod dates;
mod export;
mod facts;
mod format;
mod import;
mod number;
mod records;
mod report;
mod row;
mod source;
mod table;

pub(crate) use self::export::ExportArgs;
pub(crate) use self::facts::ImportFactsArgs;
pub(crate) use self::format::FORMATS_HELP;
pub(crate) use self::import::ImportArgs;
