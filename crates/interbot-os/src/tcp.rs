//! The accept loop of a server that anybody can reach.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

/// Maximum lifetime of the task that serves a connection.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Accepts connections forever, and runs `serve` for each in a task, for at most ten seconds.
///
/// Beyond `limit` tasks, a new one replaces the oldest, so that clients that never finish cannot
/// lock others out.
pub async fn serve_connections<F>(
    listener: TcpListener,
    limit: usize,
    serve: impl Fn(TcpStream) -> F,
) where
    F: Future<Output: Send> + Send + 'static,
{
    let mut tasks = VecDeque::<JoinHandle<_>>::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            // The process has probably run out of file descriptors, so wait for some to close.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };

        tasks.retain(|task| !task.is_finished());
        if tasks.len() >= limit
            && let Some(oldest) = tasks.pop_front()
        {
            oldest.abort();
        }
        tasks.push_back(tokio::spawn(tokio::time::timeout(TIMEOUT, serve(stream))));
    }
}
