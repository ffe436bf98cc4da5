//! The task that moves the bytes of one connection.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc::{Receiver, Sender};
use tokio::time::{sleep, timeout};

use super::{Input, StreamId};

/// Maximum number of bytes in one read.
const READ_LEN: usize = 8 * 1024;
/// How long one write may take before the peer counts as dead.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stream is still read after its last write. Closing a TCP socket with unread data
/// resets it, which discards the data in flight.
const LINGER: Duration = Duration::from_millis(500);

/// Reads into `inputs` and writes `outgoing`, until the stream fails or `outgoing` is closed.
pub(super) async fn run(
    id: StreamId,
    stream: impl AsyncRead + AsyncWrite,
    mut outgoing: Receiver<Bytes>,
    inputs: Sender<Input>,
) {
    let (mut reader, mut writer) = tokio::io::split(stream);

    let read = async {
        loop {
            let mut bytes = BytesMut::with_capacity(READ_LEN);
            if !matches!(reader.read_buf(&mut bytes).await, Ok(1..))
                || inputs.send(Input::Bytes(id, bytes)).await.is_err()
            {
                return;
            }
        }
    };

    let write = async {
        while let Some(bytes) = outgoing.recv().await {
            let write = async {
                writer.write_all(&bytes).await?;
                writer.flush().await
            };
            if !matches!(timeout(WRITE_TIMEOUT, write).await, Ok(Ok(()))) {
                break;
            }
        }
        let _ = timeout(LINGER, writer.shutdown()).await;
        sleep(LINGER).await;
    };

    tokio::select! {
        () = read => {}
        () = write => {}
    }
    let _ = inputs.send(Input::Disconnected(id)).await;
}
