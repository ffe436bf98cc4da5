//! The comment in the key file which says that its bot uses a proxy.
//!
//! After a failed disk, the key may be all that is left. The setting is then lost, and one direct
//! connection would tie the bot's id to its IP address for good.

use std::path::Path;
use std::{fs, io};

use interbot::Identity;
use interbot::api::{Error, ErrorKind};
use zeroize::Zeroizing;

use crate::DataDir;
use crate::data_dir::{KEY, STATE, exists};
use crate::files::{self, Access};

/// This line is a part of the file's format, and must not change.
const MARK: &str = "# This bot uses a proxy.";

/// Refuses the first start with a marked key, unless the bot `has_proxy`. Otherwise adds or removes
/// the mark. Call this before the storage is opened. Blocks.
pub(crate) fn check_and_update(dir: &DataDir, has_proxy: bool) -> Result<(), Error> {
    let path = dir.path().join(KEY);
    let bytes = Zeroizing::new(fs::read(&path).map_err(|error| files::error(&path, &error))?);
    let text = Zeroizing::new(String::from_utf8_lossy(&bytes).into_owned());
    let is_marked = text.lines().any(is_mark);

    if is_marked && !has_proxy && !exists(&dir.path().join(STATE))? {
        let message = "this bot has used a proxy, and would reveal its IP address without one";
        let hint = format!(
            "name the proxy again, as in --proxy URL; to give it up, delete the line `{MARK}` in {}",
            path.display()
        );
        return Err(Error::new(ErrorKind::InvalidState, message).with_hint(hint));
    }

    // The mark is only a safeguard, so a key that cannot take it does not prevent the start.
    let is_own_format = text
        .lines()
        .any(|line| Identity::from_secret_text(line.trim()).is_ok());
    if is_marked != has_proxy && is_own_format {
        let _ = rewrite(&path, &text, has_proxy);
    }
    Ok(())
}

fn is_mark(line: &str) -> bool {
    line.trim() == MARK
}

/// Replaces the file atomically, unless its owner has linked it or has made it read-only.
fn rewrite(path: &Path, text: &str, is_marked: bool) -> io::Result<()> {
    let metadata = path.symlink_metadata()?;
    if metadata.is_symlink() || metadata.permissions().readonly() {
        return Ok(());
    }
    #[cfg(unix)]
    if std::os::unix::fs::MetadataExt::nlink(&metadata) > 1 {
        return Ok(());
    }
    // Renaming over a file needs no permission for it, so check that separately.
    fs::OpenOptions::new().write(true).open(path)?;

    let kept = text.lines().filter(|line| !is_mark(line));
    let lines: Vec<&str> = kept.chain(is_marked.then_some(MARK)).chain([""]).collect();
    let contents = Zeroizing::new(lines.join("\n"));
    files::replace(path, Access::Private, contents.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::write_key;

    #[test]
    fn mark_comes_and_goes_and_stops_only_a_first_start() {
        let temp = tempfile::tempdir().unwrap();
        let dir = DataDir::open_or_create(temp.path()).unwrap();
        let key = || fs::read_to_string(temp.path().join(KEY)).unwrap();
        let original = key();

        for _ in 0..2 {
            check_and_update(&dir, true).unwrap();
            assert_eq!(key(), format!("{original}{MARK}\n"));
        }
        let error = check_and_update(&dir, false).unwrap_err();
        assert_eq!(error.kind, ErrorKind::InvalidState);

        drop(dir.storage().unwrap());
        check_and_update(&dir, false).unwrap();
        assert_eq!(key(), original);
    }

    #[test]
    #[cfg(unix)]
    fn pem_linked_and_read_only_keys_are_untouched() {
        use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
        // The example of RFC 8410, section 10.3.
        let pem = "-----BEGIN PRIVATE KEY-----\n\
                   MC4CAQAwBQYDK2VwBCIEINTuctv5E1hK1bbY8fdp+K06/nwoy/HU++CXqI9EdVhC\n\
                   -----END PRIVATE KEY-----\n";

        for kind in ["PEM", "symbolic link", "hard link", "read-only"] {
            let temp = tempfile::tempdir().unwrap();
            let key = temp.path().join(KEY);
            let other = temp.path().join("other");
            write_key(&other, &Identity::from_seed([7; 32])).unwrap();
            match kind {
                "PEM" => fs::write(&key, pem),
                "symbolic link" => symlink(&other, &key),
                "hard link" => fs::hard_link(&other, &key),
                _ => fs::rename(&other, &key)
                    .and_then(|()| fs::set_permissions(&key, fs::Permissions::from_mode(0o400))),
            }
            .unwrap();

            let state = || (fs::read(&key).unwrap(), key.metadata().unwrap().ino());
            let before = state();
            check_and_update(&DataDir::open(temp.path()).unwrap(), true).unwrap();
            assert_eq!(state(), before, "{kind}");
        }
    }
}
