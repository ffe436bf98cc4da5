//! The socket in a bot's folder, on which its owner's other programs speak with it.

use std::fs::Permissions;
use std::io::{ErrorKind, Result};
use std::net::Shutdown;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use interbot_host::{Community, Relocation};
use tokio::net::{UnixListener, UnixSocket, UnixStream};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{BotEnd, JsonSession, LAST_WORDS, SOCKET, print_to, read_from, stopped, tell_end};

/// Programs that speak with a bot at a time, besides its parent: 16, as each takes two threads.
/// Others wait.
const MAX_CLIENTS: usize = 16;

/// Takes the place of a socket that a killed bot left. Only the owner can open it.
pub(super) fn listen(folder: &Path) -> Result<UnixListener> {
    let file = folder.join(SOCKET);
    match std::fs::remove_file(&file) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let socket = UnixSocket::new_stream()?;
    socket.bind(&file)?;
    // Before it listens, nobody comes in.
    std::fs::set_permissions(&file, Permissions::from_mode(0o600))?;
    socket.listen(MAX_CLIENTS as u32)
}

/// Takes clients until the bot has stopped, and all were told so. One of them may have sent it into
/// another community.
pub(super) async fn serve(socket: UnixListener, village: Community) -> Option<Relocation> {
    let (mut clients, mut relocation) = (JoinSet::new(), None);
    let found =
        |client: std::result::Result<Result<_>, _>| client.ok().and_then(Result::ok).flatten();
    loop {
        tokio::select! {
            client = socket.accept(), if clients.len() < MAX_CLIENTS => match client {
                Ok((stream, _)) => drop(clients.spawn(attend(stream, village.clone()))),
                // Out of descriptors, most likely: let some close first.
                Err(_) => sleep(Duration::from_millis(50)).await,
            },
            Some(client) = clients.join_next() => relocation = relocation.or(found(client)),
            _ = village.stopped() => break,
        }
    }
    while let Some(client) = clients.join_next().await {
        relocation = relocation.or(found(client));
    }
    relocation
}

async fn attend(stream: UnixStream, village: Community) -> Result<Option<Relocation>> {
    let stream = stream.into_std()?;
    stream.set_nonblocking(false)?;
    // Whoever stops reading is let go, and may come again.
    stream.set_write_timeout(Some(LAST_WORDS))?;
    let (out, printed) = print_to(stream.try_clone()?);
    let mut input = read_from(stream.try_clone()?);
    let end = match village.subscribe().await {
        Ok(village) => {
            let session = JsonSession::new(village, out.clone());
            session.greet().await;
            session.converse(&mut input, false).await
        }
        Err(error) => Some(BotEnd {
            ended: Err(error),
            relocation: None,
            was_told: false,
        }),
    };
    let (ended, relocation) = end
        .map(|end| (end.ended.map_err(stopped), end.relocation))
        .unzip();
    tell_end(&out, printed, ended.as_ref()).await;
    // So that nothing reads from it any more.
    let _ = stream.shutdown(Shutdown::Both);
    Ok(relocation.flatten())
}
