//! A connection on standard input and output.
//!
//! Tokio's own handles use its blocking pool, on which a read that never returns would keep the
//! runtime from shutting down. These use threads that the process does not wait for.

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
    let ((input, from_stdin), (output, to_stdout)) = (duplex(BUFFER_SIZE), duplex(BUFFER_SIZE));
    let (done, is_written) = oneshot::channel();
    let runtime = Handle::current();
    thread::spawn(move || runtime.block_on(copy_stdin(from_stdin)));
    let runtime = Handle::current();
    thread::spawn(move || done.send(runtime.block_on(copy_to_stdout(to_stdout))));

    connection::serve(session, input, output, OnClose::StopBot).await;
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
