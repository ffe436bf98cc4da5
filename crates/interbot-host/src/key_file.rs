//! The file that holds a bot's secret key.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use interbot::Identity;
use interbot::api::{Error, ErrorKind};
use zeroize::Zeroizing;

use crate::files::{self, Access};

/// Reads a secret key from a file.
///
/// The file is either one that [`write_key`] wrote, or an unencrypted Ed25519 key in PKCS #8 PEM
/// format, as written by `openssl genpkey -algorithm ed25519`.
///
/// # Errors
///
/// Fails with [`ErrorKind::Io`] if the file cannot be read, and with
/// [`ErrorKind::StorageCorrupted`] if it holds no valid key.
pub fn read_key(path: impl AsRef<Path>) -> Result<Identity, Error> {
    let path = path.as_ref();
    let bytes = Zeroizing::new(fs::read(path).map_err(|error| files::error(path, &error))?);
    let text = Zeroizing::new(String::from_utf8_lossy(&bytes).into_owned());

    let identity = if text.trim_start().starts_with("-----BEGIN") {
        Identity::from_pem(&text)
    } else {
        // The file has the key twice, and any intact copy will do. If there is no copy at all,
        // parsing the empty text yields the error.
        let lines = text.lines().map(str::trim);
        let copies = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        let first_valid = copies.map(Identity::from_secret_text).reduce(Result::or);
        first_valid.unwrap_or_else(|| Identity::from_secret_text(""))
    };

    identity.map_err(|error| {
        Error::new(
            ErrorKind::StorageCorrupted,
            format!("{} holds no valid key: {error}", path.display()),
        )
        .with_hint("restore the key file from a backup, or join again with an empty data directory")
    })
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
        assert_eq!(
            read_key(&path).unwrap().id().as_bytes()[..4],
            [0x19, 0xbf, 0x44, 0x09]
        );
    }
}
