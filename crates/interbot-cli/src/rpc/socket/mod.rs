//! The control socket: a Unix socket in the data directory, or a named pipe on Windows.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
pub(crate) use unix::{ControlSocket, connect, socket_path};
#[cfg(windows)]
pub(crate) use windows::{ControlSocket, connect, socket_path};
