//! The method `backup`.

use std::path::PathBuf;
use std::sync::Arc;

use interbot::Identity;
use interbot::api::Error;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::runtime::StorageHandle;

/// Writes the bot's secret key, its stored state and its configuration to one file, from which
/// `interbot restore` restores it. The bot's writes wait until the file is complete.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct WriteBackup {
    /// A new file, absolute or relative to the data directory. Only its owner can read it.
    file: String,
}

/// What a backup is made from.
#[derive(Clone)]
pub(crate) struct BackupSource {
    pub(crate) dir: Option<PathBuf>,
    pub(crate) identity: Arc<Identity>,
    pub(crate) storage: StorageHandle,
}

impl BackupSource {
    pub(super) async fn write(self, request: WriteBackup) -> Result<(), Error> {
        let (dir, identity) = (self.dir, self.identity);
        let file = dir.clone().unwrap_or_default().join(request.file);
        self.storage
            .run(move |storage| crate::backup::write(&file, dir.as_deref(), &identity, storage))
            .await
    }
}
