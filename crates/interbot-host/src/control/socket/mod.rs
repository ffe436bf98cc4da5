//! The control socket: a Unix socket in the data directory, or a named pipe on Windows.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use std::path::Path;

use interbot::api::{Error, ErrorKind};

#[cfg(unix)]
use self::unix::socket_path;
#[cfg(unix)]
pub(crate) use self::unix::{ControlSocket, connect};
#[cfg(windows)]
use self::windows::socket_path;
#[cfg(windows)]
pub(crate) use self::windows::{ControlSocket, connect};

impl ControlSocket {
    /// Listens in `dir`, whose lock the caller must hold.
    pub(crate) fn open(dir: &Path) -> Result<Self, Error> {
        Self::bind(dir).map_err(|cause| {
            let message = format!("cannot listen on {}: {cause}", socket_path(dir).display());
            Error::new(ErrorKind::Io, message)
        })
    }
}
