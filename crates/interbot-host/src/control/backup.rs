//! The method `backup`.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use interbot::Identity;
use interbot::api::{Error, ErrorKind};
use schemars::JsonSchema;
use serde::Deserialize;

use super::Session;
use super::requests::lock;
use crate::data_dir::new_temporary_backup_name;
use crate::runtime::StorageHandle;

/// Writes the bot's secret key, its stored state and its configuration to one file, from which
/// `interbot restore` restores it. Responds with the name of the file.
///
/// The bot's writes wait until the file is complete. If a stored item is damaged, this fails with
/// the error kind `storage_corrupted`, and changes nothing.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct WriteBackup {
    /// A new file, absolute or relative to the data directory. Only its owner can read it. Defaults
    /// to a temporary file in the data directory, which is deleted when this connection closes.
    file: Option<String>,
}

/// A file that is deleted when the value is dropped.
struct TemporaryFile(PathBuf);

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

/// What a backup is made from.
#[derive(Clone)]
pub(crate) struct BackupSource {
    pub(crate) dir: Option<PathBuf>,
    pub(crate) identity: Arc<Identity>,
    pub(crate) storage: StorageHandle,
}

impl BackupSource {
    pub(super) async fn write(
        self,
        session: Session,
        request: WriteBackup,
    ) -> Result<String, Error> {
        let dir = self.dir;
        let identity = self.identity;
        let (name, temporary) = match (request.file, &dir) {
            (Some(name), _) => (name, None),
            (None, Some(dir)) => {
                let name = new_temporary_backup_name();
                let temporary = Arc::new(TemporaryFile(dir.join(&name)));
                // The session keeps the file until the connection closes.
                lock(&session.state::<Mutex<Vec<_>>>()).push(temporary.clone());
                (name, Some(temporary))
            }
            (None, None) => {
                let message = "`file` is required, because this bot has no directory";
                return Err(Error::new(ErrorKind::InvalidArgument, message));
            }
        };

        let file = dir.clone().unwrap_or_default().join(&name);
        let written = self.storage.run(move |storage| {
            // If the connection closes before the file exists, its attempt to delete the file would
            // come too early. This second reference delays that until the file is written.
            let _temporary = temporary;
            crate::backup::write(&file, dir.as_deref(), &identity, |visit| {
                storage.for_each(visit)
            })
        });
        written.await.map(|()| name)
    }
}
