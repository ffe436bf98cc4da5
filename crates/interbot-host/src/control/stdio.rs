//! A connection on standard input and output.
//!
//! On Unix, the runtime polls pipes and sockets itself, so that a request wakes only one thread.
//!
//! Anything else needs blocking calls. Tokio's own handles make them on its blocking pool, on which
//! a read that never returns would keep the runtime from shutting down. This module makes them on
//! threads that the process does not wait for.

use std::io::{self, Read, Write};
use std::thread;

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::connection::{self, CLOSE_TIMEOUT, OnClose};
use super::methods::Session;

const BUFFER_SIZE: usize = 64 << 10;

/// Serves the parent process, and stops the bot when the connection closes.
pub(super) async fn serve(session: Session) {
    #[cfg(unix)]
    if let Some((input, output, _mode)) = nonblocking::open() {
        return connection::serve(session, input, output, OnClose::StopBot).await;
    }

    // One thread for each direction copies between the blocking handle and an in-memory pipe.
    let (input, from_stdin) = duplex(BUFFER_SIZE);
    let (output, to_stdout) = duplex(BUFFER_SIZE);
    let (done, is_written) = oneshot::channel();
    let runtime = Handle::current();
    thread::spawn(move || runtime.block_on(copy_stdin(from_stdin)));
    let runtime = Handle::current();
    thread::spawn(move || done.send(runtime.block_on(copy_to_stdout(to_stdout))));

    connection::serve(session, input, output, OnClose::StopBot).await;
    // The process does not wait for the threads, so it could exit before the last lines are out.
    let _ = timeout(CLOSE_TIMEOUT, is_written).await;
}

async fn copy_stdin(mut pipe: DuplexStream) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_SIZE];
    loop {
        match io::stdin().read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(len) => pipe.write_all(&buffer[..len]).await?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

async fn copy_to_stdout(mut pipe: DuplexStream) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_SIZE];
    loop {
        match pipe.read(&mut buffer).await? {
            0 => return io::stdout().flush(),
            len => io::stdout().write_all(&buffer[..len])?,
        }
    }
}

#[cfg(unix)]
mod nonblocking {
    use std::io::{stderr, stdin, stdout};
    use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

    use rustix::fs::{FileType, fstat};
    use rustix::io::ioctl_fionbio;
    use tokio::net::unix::pipe::{Receiver, Sender};

    /// Makes standard input and output block again when it is dropped, because the mode is shared
    /// with all processes that have inherited them.
    pub(super) struct NonblockingMode;

    impl Drop for NonblockingMode {
        fn drop(&mut self) {
            let _ = (
                ioctl_fionbio(stdin(), false),
                ioctl_fionbio(stdout(), false),
            );
        }
    }

    /// Returns standard input and output, or `None` if either cannot be polled.
    pub(super) fn open() -> Option<(Receiver, Sender, NonblockingMode)> {
        let input = duplicate(stdin().as_fd())?;
        let output = duplicate(stdout().as_fd())?;

        // The guard comes first, so that it also undoes the change if a later step fails.
        let mode = NonblockingMode;
        ioctl_fionbio(&input, true).ok()?;
        ioctl_fionbio(&output, true).ok()?;

        // These types are meant for pipes, but only call `read` and `write`. So they also work for
        // the sockets that Node.js gives its child processes.
        let input = Receiver::from_owned_fd_unchecked(input).ok()?;
        let output = Sender::from_owned_fd_unchecked(output).ok()?;
        Some((input, output, mode))
    }

    /// Duplicates `fd` if it is a pipe or a socket. It must not be the one of standard error, whose
    /// writers expect it to block.
    fn duplicate(fd: BorrowedFd<'_>) -> Option<OwnedFd> {
        let file = fstat(fd).ok()?;
        let errors = fstat(stderr()).ok()?;
        let kind = FileType::from_raw_mode(file.st_mode);
        let is_shared = (file.st_dev, file.st_ino) == (errors.st_dev, errors.st_ino);
        if is_shared || !matches!(kind, FileType::Fifo | FileType::Socket) {
            return None;
        }
        fd.try_clone_to_owned().ok()
    }
}
