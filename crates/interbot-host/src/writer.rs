//! Writes many values in batches.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::oneshot;

use super::community::CommunityError;
use super::orders::Orders;

/// Entries of a batch, for which the node does nothing else: some milliseconds.
const BATCH: usize = 256;
/// Bytes of a batch's values: 1 MiB.
const BATCH_BYTES: usize = 1 << 20;
/// Batches that wait for the disk: a slow one takes them together.
const MAX_WAITING: usize = 8;

/// Writes many values into a shared namespace, batch by batch: while the disk takes some, the next
/// is signed. It waits for the disk, so it takes entries no faster than they are kept, from
/// wherever they come.
///
/// ```no_run
/// # use interbot_host::{Community, CommunityError};
/// # async fn import(village: Community, mut rows: tokio::sync::mpsc::Receiver<(String, String)>) -> Result<(), CommunityError> {
/// let mut writer = village.writer("facts");
/// while let Some((key, value)) = rows.recv().await {
///     writer.put(key, value).await?;
/// }
/// println!("{} entries are kept", writer.finish().await?);
/// # Ok(()) }
/// ```
#[must_use = "the last entries are written when it is finished"]
pub struct ValueWriter {
    orders: Orders,
    namespace: Arc<str>,
    batch: Vec<(String, Bytes)>,
    bytes: usize,
    /// The batches that the disk is taking, with how many entries are in each.
    waiting: VecDeque<(usize, oneshot::Receiver<()>)>,
    kept: usize,
}

impl ValueWriter {
    pub(super) fn new(orders: Orders, namespace: &str) -> Self {
        Self {
            orders,
            namespace: namespace.into(),
            batch: Vec::new(),
            bytes: 0,
            waiting: VecDeque::new(),
            kept: 0,
        }
    }

    /// Takes one more entry, and waits as long as the disk is behind.
    ///
    /// # Errors
    /// [`CommunityError::PutMany`] names an entry that is not taken, perhaps an earlier one. Those
    /// before it are kept; it and those behind it are not.
    pub async fn put(
        &mut self,
        key: impl Into<String>,
        value: impl Into<Bytes>,
    ) -> Result<(), CommunityError> {
        let (key, value) = (key.into(), value.into());
        self.bytes += value.len();
        self.batch.push((key, value));
        if self.batch.len() >= BATCH || self.bytes >= BATCH_BYTES {
            self.write().await
        } else {
            Ok(())
        }
    }

    /// How many entries are durable.
    #[must_use]
    pub const fn kept(&self) -> usize {
        self.kept
    }

    /// Writes the last entries, and says how many are durable in all.
    ///
    /// # Errors
    /// As [`ValueWriter::put`].
    pub async fn finish(mut self) -> Result<usize, CommunityError> {
        self.write().await?;
        self.wait_for(0).await?;
        Ok(self.kept)
    }

    async fn write(&mut self) -> Result<(), CommunityError> {
        let (batch, namespace) = (
            core::mem::take(&mut self.batch),
            super::namespace(&self.namespace)?,
        );
        self.bytes = 0;
        let (written, is_written) = oneshot::channel();
        let put = self.orders.ask(move |node, now, requests, reply| {
            let mut count = 0;
            let refused = batch.into_iter().find_map(|(key, value)| {
                let why = node.put(now, namespace, &key, value, None).err();
                count += usize::from(why.is_none());
                Some((key, why?))
            });
            requests.wait_for_disk(written);
            let _ = reply.send((count, refused));
        });
        let (count, refused) = put.await?;
        self.waiting.push_back((count, is_written));
        let Some((key, why)) = refused else {
            return self.wait_for(MAX_WAITING).await;
        };
        self.wait_for(0).await?;
        Err(CommunityError::PutMany {
            kept: self.kept,
            key,
            why,
        })
    }

    /// Waits until the disk is taking no more than so many batches.
    async fn wait_for(&mut self, most: usize) -> Result<(), CommunityError> {
        while self.waiting.len() > most
            && let Some((count, is_written)) = self.waiting.pop_front()
        {
            self.orders.hear(is_written).await?;
            self.kept += count;
        }
        Ok(())
    }
}

impl std::fmt::Debug for ValueWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ValueWriter")
            .field("namespace", &self.namespace)
            .field("kept", &self.kept)
            .finish_non_exhaustive()
    }
}
