//! The control socket on Unix.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Mode, chmodat, fchmod};
use tokio::net::{UnixListener, UnixSocket, UnixStream};

const FILE_NAME: &str = "control.sock";
const BACKLOG: u32 = 128;

/// Returns the path of the control socket of the bot in the data directory `dir`.
pub(super) fn socket_path(dir: &Path) -> PathBuf {
    dir.join(FILE_NAME)
}

/// A listening control socket, to which only the bot's user and root can connect.
///
/// Its file stays after the bot has stopped. The directory is unlocked by then, so the file may
/// already be that of the next process.
pub(crate) struct ControlSocket(UnixListener);

impl ControlSocket {
    /// Listens in `dir`, in place of any earlier socket. The caller must hold the directory's lock.
    pub(super) fn bind(dir: &Path) -> io::Result<Self> {
        let address = Address::new(dir)?;
        match fs::remove_file(&address.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }

        // There must be no moment at which another user can connect.
        let socket = UnixSocket::new_stream()?;
        let mode = Mode::RUSR | Mode::WUSR;
        if cfg!(any(target_os = "linux", target_os = "android")) {
            // Linux creates the file with the mode of the socket.
            fchmod(&socket, mode)?;
            socket.bind(&address.path)?;
        } else {
            // Elsewhere the mode is set after the file exists. That is safe, because no client can
            // connect before `listen`.
            socket.bind(&address.path)?;
            chmodat(CWD, &address.path, mode, AtFlags::SYMLINK_NOFOLLOW)?;
        }
        socket.listen(BACKLOG).map(Self)
    }

    pub(crate) async fn accept(&mut self) -> io::Result<UnixStream> {
        Ok(self.0.accept().await?.0)
    }
}

/// Connects to the control socket in `dir`.
pub(crate) async fn connect(dir: &Path) -> io::Result<UnixStream> {
    let address = Address::new(dir)?;
    UnixStream::connect(&address.path).await
}

/// A path of the control socket that fits into a socket address, which has about 100 bytes.
struct Address {
    path: PathBuf,
    /// On Linux, a long path is replaced with one through this descriptor.
    _dir: File,
}

impl Address {
    fn new(dir: &Path) -> io::Result<Self> {
        let mut path = socket_path(dir);
        let dir = File::open(dir)?;
        if cfg!(target_os = "linux") && SocketAddr::from_pathname(&path).is_err() {
            path = format!("/proc/self/fd/{}/{FILE_NAME}", dir.as_raw_fd()).into();
        }
        Ok(Self { path, _dir: dir })
    }
}
