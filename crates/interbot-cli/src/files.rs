//! Reading and writing whole files, and the meaning of `-` as a file's name.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use clap::builder::{PathBufValueParser, TypedValueParser};

use crate::error::{Context, Result, invalid};

/// Creates or replaces the file `name` in `dir` atomically. Only its owner can read it.
pub(crate) fn replace_file(dir: &Path, name: &str, text: &str) -> io::Result<()> {
    let unfinished = dir.join(format!("{name}.unfinished"));
    let _ = fs::remove_file(&unfinished);
    let mut file = File::create_new(&unfinished)?;
    #[cfg(unix)]
    file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    // This fails if the file is a mount point, as in a container.
    fs::rename(&unfinished, dir.join(name)).inspect_err(|_| drop(fs::remove_file(&unfinished)))
}

/// Writes `bytes` durably to the new `file`, which gets its name only once it is complete. Never
/// replaces a file. If the process is killed, a hidden temporary file can remain beside it.
pub(crate) fn create_file(file: &Path, bytes: &[u8]) -> Result<()> {
    let create = || -> io::Result<()> {
        let dir = file.with_file_name(".");
        // Unlike `tempfile_in`, this gives the file the user's usual permissions.
        let mut unfinished = tempfile::Builder::new().make_in(&dir, |it| File::create_new(it))?;
        unfinished.as_file_mut().write_all(bytes)?;
        unfinished.as_file().sync_all()?;
        // The temporary path is absolute, and both must be on one mount.
        let file = std::path::absolute(file)?;
        if let Err(failure) = unfinished.persist_noclobber(&file) {
            // Some file systems have neither an exclusive rename nor hard links, such as exFAT
            // through FUSE. There, an empty file reserves the name.
            File::create_new(&file)?;
            if let Err(failure) = failure.file.persist(&file) {
                let _ = fs::remove_file(&file);
                return Err(failure.error);
            }
        }
        // Only Unix can open a directory, and only one that the user may list. The file is complete
        // in any case.
        if let Ok(dir) = File::open(dir) {
            dir.sync_all()?;
        }
        Ok(())
    };
    create().context(format_args!("cannot create {}", file.display()))
}

/// Returns the parser for a path argument that cannot be standard input or output. It refuses `-`,
/// with which a user means a pipe, and not a file of that name.
pub(crate) fn named_path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| match path == Path::new("-") {
        true => Err("standard input and output cannot be used here; give a path"),
        false => Ok(path),
    })
}

/// Returns the name of an input `file` for a message.
fn input_name(file: &Path) -> String {
    match file == Path::new("-") {
        true => "standard input".into(),
        false => file.display().to_string(),
    }
}

/// Reads a file, or standard input if `file` is `-`.
pub(crate) fn read_bytes(file: &Path) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let result = if file == Path::new("-") {
        io::stdin().read_to_end(&mut bytes)
    } else {
        File::open(file).and_then(|mut file| file.read_to_end(&mut bytes))
    };
    result.context(format_args!("cannot read {}", input_name(file)))?;
    Ok(bytes)
}

/// Reads a UTF-8 file, or standard input if `file` is `-`, and removes a byte order mark.
pub(crate) fn read_text(file: &Path) -> Result<String> {
    let mut text = String::from_utf8(read_bytes(file)?).map_err(|error| {
        let name = input_name(file);
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = valid.split(|&byte| byte == b'\n').count();
        invalid(format_args!("cannot read {name}: line {line} is not UTF-8"))
    })?;
    if text.starts_with('\u{feff}') {
        text.remove(0);
    }
    Ok(text)
}
