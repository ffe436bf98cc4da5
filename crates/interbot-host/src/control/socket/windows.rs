//! The control socket on Windows: a named pipe, whose random name is in the data directory.
//!
//! By default only the creator and administrators can write to a named pipe.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io, mem};

use tokio::net::windows::named_pipe::{
    ClientOptions, NamedPipeClient, NamedPipeServer, ServerOptions,
};
use tokio::time::sleep;

const ERROR_PIPE_BUSY: i32 = 231;
/// How often, and at which interval, a client tries to open a pipe whose instances are all in use.
const CONNECT_ATTEMPTS: u32 = 100;
const CONNECT_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the path of the file that names the pipe of the bot in the data directory `dir`.
pub(super) fn socket_path(dir: &Path) -> PathBuf {
    dir.join("control.pipe")
}

/// A listening named pipe.
pub(crate) struct ControlSocket {
    name: String,
    next: NamedPipeServer,
}

impl ControlSocket {
    /// Creates a pipe, and records its name in `dir`. The caller must hold the directory's lock.
    pub(super) fn bind(dir: &Path) -> io::Result<Self> {
        let suffix = hex::encode(&crate::random_seed()[..16]);
        let name = format!(r"\\.\pipe\interbot-{suffix}");
        let next = ServerOptions::new()
            .first_pipe_instance(true)
            .create(&name)?;
        fs::write(socket_path(dir), &name)?;
        Ok(Self { name, next })
    }

    pub(crate) async fn accept(&mut self) -> io::Result<NamedPipeServer> {
        // Each instance of a pipe serves one client, so a new one takes its place.
        let connected = self.next.connect().await;
        let pipe = mem::replace(&mut self.next, ServerOptions::new().create(&self.name)?);
        connected.map(|()| pipe)
    }
}

/// Connects to the pipe that `dir` names.
pub(crate) async fn connect(dir: &Path) -> io::Result<NamedPipeClient> {
    let name = fs::read_to_string(socket_path(dir))?;
    for _ in 1..CONNECT_ATTEMPTS {
        match ClientOptions::new().open(&name) {
            Err(error) if error.raw_os_error() == Some(ERROR_PIPE_BUSY) => {
                sleep(CONNECT_INTERVAL).await;
            }
            result => return result,
        }
    }
    ClientOptions::new().open(&name)
}
