//! The file that holds a bot's secret key.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use interbot::Identity;
use interbot::api::{Error, ErrorKind};
use zeroize::Zeroizing;

use crate::files::{self, Access};

/// The comment which says that the key's bot uses a proxy. It is a part of the file's format, and
/// must not change.
pub(crate) const PROXY_MARK: &str = "# This bot uses a proxy.";

/// What a key file holds.
pub(crate) struct KeyFile {
    pub(crate) identity: Identity,
    pub(crate) has_proxy_mark: bool,
    pub(crate) is_pem: bool,
}

/// Reads a secret key from a file.
///
/// The file is either one that [`write_key`] wrote, or an unencrypted Ed25519 key in PKCS #8 PEM
/// format, as written by `openssl genpkey -algorithm ed25519`. It may have a byte order mark.
///
/// # Errors
///
/// Fails with [`ErrorKind::Io`] if the file cannot be read, and with
/// [`ErrorKind::StorageCorrupted`] if it holds no valid key.
pub fn read_key(path: impl AsRef<Path>) -> Result<Identity, Error> {
    Ok(read_key_file(path.as_ref())?.identity)
}

/// Like [`read_key`]. Each encoding that yields the key also yields its mark.
pub(crate) fn read_key_file(path: &Path) -> Result<KeyFile, Error> {
    let mut bytes = Zeroizing::new(fs::read(path).map_err(|error| files::error(path, &error))?);
    let text = retain_ascii(&mut bytes);

    // Our file has the key twice, and any intact copy will do. If there is no copy at all, parsing
    // the empty text yields the error.
    let lines = text.lines().map(str::trim);
    let copies = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let first_valid = copies.map(Identity::from_secret_text).reduce(Result::or);
    let mut identity = first_valid.unwrap_or_else(|| Identity::from_secret_text(""));

    let mut hint = "keep this file, whose key may be intact, and restore another from a backup";
    let is_pem = identity.is_err() && text.contains("-----BEGIN");
    if is_pem {
        identity = Identity::from_pem(text);
        hint = "keep this file, whose key may be intact; `openssl pkey -in FILE` decrypts a key, \
                or says what is wrong with it";
    } else if text.trim().is_empty() {
        hint = "restore the key file from a backup, or join again with an empty data directory";
    }

    let identity = identity.map_err(|error| {
        let message = format!("{} holds no valid key: {error}", path.display());
        Error::new(ErrorKind::StorageCorrupted, message).with_hint(hint)
    })?;
    Ok(KeyFile {
        identity,
        has_proxy_mark: text.contains(PROXY_MARK),
        is_pem,
    })
}

/// Reduces `bytes` to their ASCII text. That drops a byte order mark, the zeros of UTF-16 and
/// damaged bytes, without copying a secret.
pub(crate) fn retain_ascii(bytes: &mut Vec<u8>) -> &str {
    bytes.retain(|byte| byte.is_ascii() && *byte != 0);
    str::from_utf8(bytes).expect("ASCII is valid UTF-8")
}

/// Writes a secret key to a new file that only its owner can read.
///
/// The file is written atomically. It holds the key twice, each time with a checksum, so that a
/// damaged byte does not cost the bot its identity.
///
/// # Errors
///
/// Fails with [`ErrorKind::Io`] if the file exists or cannot be written.
pub fn write_key(path: impl AsRef<Path>, identity: &Identity) -> Result<(), Error> {
    let path = path.as_ref();
    if path.symlink_metadata().is_ok() {
        return Err(
            Error::new(ErrorKind::Io, format!("{} already exists", path.display()))
                .with_hint("a key is never overwritten; choose another file"),
        );
    }
    files::write_new(path, Access::Private, |file| write_text(file, identity))
        .map_err(|error| files::error(path, &error))
}

fn write_text(file: &mut fs::File, identity: &Identity) -> io::Result<()> {
    let secret = identity.secret_text();
    writeln!(
        file,
        "# The secret key of {}. Keep it private, and back it up.\n",
        identity.id()
    )?;
    writeln!(
        file,
        "{}\n# A second copy, in case the first is damaged.\n{}",
        *secret, *secret
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_file_with_any_flipped_bit_yields_the_same_key() {
        let dir = tempfile::tempdir().unwrap();
        let (path, identity) = (dir.path().join("key"), Identity::from_seed([7; 32]));
        write_key(&path, &identity).unwrap();
        let original = fs::read(&path).unwrap();
        for bit in 0..original.len() * 8 {
            let mut damaged = original.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            fs::write(&path, damaged).unwrap();
            assert_eq!(read_key(&path).unwrap().id(), identity.id(), "bit {bit}");
        }
    }

    #[test]
    fn pem_key_is_read_and_not_overwritten() {
        // The example of RFC 8410, section 10.3.
        let pem = "-----BEGIN PRIVATE KEY-----\n\
                   MC4CAQAwBQYDK2VwBCIEINTuctv5E1hK1bbY8fdp+K06/nwoy/HU++CXqI9EdVhC\n\
                   -----END PRIVATE KEY-----\n";
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        fs::write(&path, pem).unwrap();
        write_key(&path, &Identity::from_seed([7; 32])).unwrap_err();
        let id = read_key(&path).unwrap().id();
        assert_eq!(id.as_bytes()[..4], [0x19, 0xbf, 0x44, 0x09]);

        let marked = format!("\u{feff}{pem}");
        for saved in [
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.into_bytes(),
            format!("Bag Attributes\n{}Text", pem.replace('\n', " \r\n")).into_bytes(),
        ] {
            fs::write(&path, saved).unwrap();
            assert_eq!(read_key(&path).unwrap().id(), id);
        }
    }

    #[test]
    fn only_an_empty_file_gets_the_advice_to_join_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        let secret = Identity::from_seed([7; 32]).secret_text();
        for (text, is_lost) in [
            ("\0\0\n", true),
            ("-----BEGIN ENCRYPTED PRIVATE KEY-----\nMIGj\n", false),
            (&format!("key = {}", *secret), false),
        ] {
            fs::write(&path, text).unwrap();
            let hint = read_key(&path).unwrap_err().hint.unwrap();
            assert_eq!(hint.contains("join again"), is_lost, "{hint}");
        }
    }
}
