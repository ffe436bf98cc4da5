//! The comment in the key file which says that its bot uses a proxy.
//!
//! After a failed disk, the key may be all that is left. The setting is then lost, and one direct
//! connection would tie the bot's id to its IP address for good.

use std::path::Path;
use std::{fs, io};

use interbot::api::Error;
use zeroize::Zeroizing;

use crate::files::{self, Access};
use crate::key_file::{PROXY_MARK, read_key_file, retain_ascii};

/// Marks the file `key` if its bot `has_proxy`, and otherwise fails if it is marked. Only the owner
/// removes a mark. Call this before a node with that key can dial. Blocks.
#[cfg(feature = "tokio")]
pub(crate) fn check_start(key: &Path, has_proxy: bool) -> Result<(), Error> {
    if has_proxy {
        // The mark is only a safeguard, so a key that cannot take it does not prevent the start.
        let _ = add(key);
    } else if read_key_file(key)?.has_proxy_mark {
        let message = "this bot has used a proxy, and would reveal its IP address without one";
        let hint = format!(
            "name the proxy again, as in --proxy URL; to give it up, delete both the line `proxy` \
             in config.toml, if there is one, and the line `{PROXY_MARK}` in {}",
            key.display()
        );
        return Err(Error::new(interbot::api::ErrorKind::InvalidState, message).with_hint(hint));
    }
    Ok(())
}

/// Marks the file `key`, unless it is in PEM format, linked or read-only. Blocks.
pub(crate) fn add(key: &Path) -> Result<(), Error> {
    let file = read_key_file(key)?;
    if file.has_proxy_mark || file.is_pem {
        return Ok(());
    }
    append_mark(key).map_err(|error| files::error(key, &error))
}

/// Returns `true` if `config`, the content of a `config.toml`, has the setting `proxy`.
///
/// This looks at each line alone, because a backup can hold a file with a mistake in another line.
pub(crate) fn is_proxy_named(config: &[u8]) -> bool {
    let mut bytes = Zeroizing::new(config.to_vec());
    let lines = retain_ascii(&mut bytes).lines();
    let mut settings = lines.filter_map(|line| line.split_once('='));
    settings.any(|(name, _)| name.trim().trim_matches(['"', '\'']) == "proxy")
}

/// Replaces the file atomically, unless its owner has linked it or has made it read-only.
fn append_mark(path: &Path) -> io::Result<()> {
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

    // A line of ASCII in a file of UTF-16 would be illegible, so such a file is converted.
    let mut bytes = Zeroizing::new(fs::read(path)?);
    if bytes.contains(&0) {
        retain_ascii(&mut bytes);
    }
    let separator: &[u8] = if bytes.ends_with(b"\n") { b"" } else { b"\n" };
    let contents = Zeroizing::new([&bytes[..], separator, PROXY_MARK.as_bytes(), b"\n"].concat());
    files::replace(path, Access::Private, &contents)
}

#[cfg(all(test, feature = "tokio"))]
mod tests {
    use interbot::Identity;
    use interbot::api::ErrorKind;

    use super::*;
    use crate::data_dir::KEY;
    use crate::{DataDir, write_key};

    #[test]
    fn mark_stops_every_start_without_a_proxy_in_each_encoding() {
        let temp = tempfile::tempdir().unwrap();
        drop(
            DataDir::open_or_create(temp.path())
                .unwrap()
                .storage()
                .unwrap(),
        );
        let key = temp.path().join(KEY);
        let original = fs::read_to_string(&key).unwrap();
        let marked = format!("{original}{PROXY_MARK}\n");

        for _ in 0..2 {
            check_start(&key, true).unwrap();
            assert_eq!(fs::read_to_string(&key).unwrap(), marked);
        }

        let encodings: [fn(&str) -> Vec<u8>; 4] = [
            |text| text.into(),
            |text| format!("\u{feff}{}", text.trim().replace('\n', "\r\n")).into(),
            |text| {
                format!("\u{feff}{text}")
                    .encode_utf16()
                    .flat_map(u16::to_le_bytes)
                    .collect()
            },
            |text| text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ];
        for encode in encodings {
            let refusal = || check_start(&key, false).err().map(|error| error.kind);
            fs::write(&key, encode(&marked)).unwrap();
            assert_eq!(refusal(), Some(ErrorKind::InvalidState));
            assert_eq!(fs::read(&key).unwrap(), encode(&marked));

            fs::write(&key, encode(&original)).unwrap();
            assert_eq!(refusal(), None);
            check_start(&key, true).unwrap();
            assert_eq!(
                fs::read_to_string(&key).unwrap().lines().last(),
                Some(PROXY_MARK)
            );
        }
    }

    #[test]
    fn only_the_setting_names_a_proxy() {
        for (config, expected) in [
            ("name = 'ann'\r\nproxy='socks5://tor:9050'", true),
            ("\u{feff}  \"proxy\" = 'socks5://tor:9050'\nmistake", true),
            ("# proxy = 'socks5://tor:9050'", false),
            ("name = 'proxy'", false),
        ] {
            assert_eq!(is_proxy_named(config.as_bytes()), expected, "{config}");
        }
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
            check_start(&key, true).unwrap();
            assert_eq!(state(), before, "{kind}");
        }
    }
}
