//! The subcommands `import` and `export`, which move the values of a namespace to and from files.

mod catch_up;
mod csv;
mod export;
mod facts;
mod format;
mod import;
mod report;

pub(crate) use self::export::ExportArgs;
pub(crate) use self::facts::ImportFactsArgs;
pub(crate) use self::format::FORMATS_HELP;
pub(crate) use self::import::ImportArgs;
