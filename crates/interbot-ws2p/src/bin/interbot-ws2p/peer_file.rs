//! The file of `--peers`, which keeps the known peers across restarts (WS-39).

use std::fs::File;
use std::io::{self, Read};
use std::path::{self, Path, PathBuf};
use std::time::Duration;

use interbot::Instant;
use interbot::api::Error;
use interbot_os::files::{self, Access};
use interbot_ws2p::{MAX_PEER_DOCUMENT_LEN, MAX_PEERS, Ws2p};

use crate::options::invalid_file;

/// Minimum time between two writes, so that peers cannot keep the disk busy.
pub(crate) const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// The length of the file if the tables of both protocol versions are full.
const MAX_FILE_LEN: usize = 2 * MAX_PEERS * (MAX_PEER_DOCUMENT_LEN + 1);

pub(crate) struct PeerFile {
    path: PathBuf,
    /// Whether the file must not be replaced.
    is_read_only: bool,
    saved_revision: u64,
    /// Whether the last write failed, which was then reported.
    is_failing: bool,
}

impl PeerFile {
    /// Adds the file's peers to `node`, and reports the lines that it skips.
    pub(crate) fn load(path: &Path, now: Instant, node: &mut Ws2p) -> Result<Self, Error> {
        let name = path.display();
        let content = read(path).map_err(|error| invalid_file(path, error))?;
        if content.len() > MAX_FILE_LEN {
            eprintln!("warning: {name}: skipping all but the first {MAX_FILE_LEN} bytes");
        }

        for (line, number) in String::from_utf8_lossy(&content).lines().zip(1..) {
            if !line.trim().is_empty()
                && let Err(error) = node.add_stored_peer(now, line)
            {
                eprintln!("warning: {name}: skipping line {number}: {error}");
            }
        }

        // A file with content but no peer may be a key or a chain, named by mistake.
        let is_foreign = !content.trim_ascii().is_empty() && node.stored_peers().next().is_none();
        if is_foreign {
            eprintln!(
                "warning: {name} has no valid peer document, so it is not overwritten; to save \
                 the peers, check --peers and --currency, or delete the file and restart"
            );
        }

        // A save renames a new file to `target`, which would replace a device, or a link that
        // cannot be resolved, such as `/dev/stdin` on a deleted file.
        let target = resolve(path).map_err(|error| invalid_file(path, error))?;
        let is_special = target.symlink_metadata().is_ok_and(|file| !file.is_file());
        if is_special {
            eprintln!("warning: {name} is not a regular file, so the peers are not saved");
        }

        Ok(Self {
            path: target,
            is_read_only: is_foreign || is_special,
            saved_revision: node.peers_revision(),
            is_failing: false,
        })
    }

    /// Replaces the file if `node` has learnt of a peer. After a failure, the next call retries.
    pub(crate) fn save(&mut self, node: &Ws2p) {
        if self.is_read_only || self.saved_revision == node.peers_revision() {
            return;
        }

        let content: String = node.stored_peers().map(|line| line + "\n").collect();
        let result = files::replace(&self.path, Access::Usual, content.as_bytes());
        match &result {
            Ok(()) => self.saved_revision = node.peers_revision(),
            Err(_) if self.is_failing => {}
            Err(error) => {
                let name = self.path.display();
                eprintln!("warning: cannot save the peers to {name}: {error}; retrying");
            }
        }
        self.is_failing = result.is_err();
    }
}

/// Reads at most one byte more than [`MAX_FILE_LEN`]. A missing file counts as empty.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        result => result?,
    };

    let mut content = Vec::new();
    file.take(MAX_FILE_LEN as u64 + 1)
        .read_to_end(&mut content)?;
    Ok(content)
}

/// Makes `path` absolute, and follows its links if possible. Creates the missing target of a link.
fn resolve(path: &Path) -> io::Result<PathBuf> {
    if path.is_symlink() && !path.exists() {
        File::create(path)?;
    }
    path.canonicalize().or_else(|_| path::absolute(path))
}
