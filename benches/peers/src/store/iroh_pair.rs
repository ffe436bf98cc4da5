//! The iroh-docs side: two nodes with persistent stores, without relays or address lookup.

use std::collections::HashSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use futures_util::{TryStreamExt, stream};
use iroh::endpoint::presets;
use iroh::protocol::Router;
use iroh::{Endpoint, EndpointId, RelayMode};
use iroh_blobs::store::fs::FsStore;
use iroh_blobs::{BlobsProtocol, Hash};
use iroh_docs::api::Doc;
use iroh_docs::api::protocol::{AddrInfoOptions, ShareMode};
use iroh_docs::engine::LiveEvent;
use iroh_docs::protocol::Docs;
use iroh_docs::store::Query;
use iroh_gossip::net::Gossip;
use n0_future::StreamExt;
use tempfile::TempDir;
use tokio::task::JoinSet;

use super::{SYNC_TIMEOUT, Stopwatch, Timing, Workload};
use crate::{Result, print_figure};

/// Number of concurrent writes while the writer is filled.
const CONCURRENT_WRITES: usize = 256;
/// Number of concurrent downloads of the values that a sync has left out.
const CONCURRENT_DOWNLOADS: usize = 64;

pub(crate) struct IrohNode {
    router: Router,
    blobs: FsStore,
    docs: Docs,
}

impl IrohNode {
    pub(crate) async fn start(dir: &Path) -> Result<Self> {
        let builder = Endpoint::builder(presets::Minimal)
            .relay_mode(RelayMode::Disabled)
            .clear_address_lookup()
            .clear_ip_transports();
        let endpoint = builder
            .bind_addr(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?
            .bind()
            .await?;
        let blobs = FsStore::load(dir.join("blobs")).await?;
        let gossip = Gossip::builder().spawn(endpoint.clone());
        let docs = Docs::persistent(dir.into())
            .spawn(endpoint.clone(), (*blobs).clone(), gossip.clone())
            .await?;
        let router = Router::builder(endpoint)
            .accept(iroh_blobs::ALPN, BlobsProtocol::new(&blobs, None))
            .accept(iroh_gossip::ALPN, gossip)
            .accept(iroh_docs::ALPN, docs.clone())
            .spawn();
        Ok(Self {
            router,
            blobs,
            docs,
        })
    }

    /// Creates a document that contains `entries`.
    pub(crate) async fn write(
        &self,
        entries: impl Iterator<Item = (String, String)>,
    ) -> Result<Doc> {
        let (doc, author) = (self.docs.create().await?, self.docs.author_default().await?);
        let mut writes = JoinSet::new();
        for (key, value) in entries {
            if writes.len() == CONCURRENT_WRITES
                && let Some(result) = writes.join_next().await
            {
                result??;
            }
            let doc = doc.clone();
            writes.spawn(async move { doc.set_bytes(author, key, value.into_bytes()).await });
        }
        for result in writes.join_all().await {
            result?;
        }
        self.flush(&doc).await?;
        Ok(doc)
    }

    /// Opens the document that an earlier run has written.
    pub(crate) async fn open(&self) -> Result<Doc> {
        let documents: Vec<_> = TryStreamExt::try_collect(self.docs.list().await?).await?;
        let (id, _) = documents.first().ok_or("there is no document")?;
        Ok(self.docs.open(*id).await?.ok_or("document is missing")?)
    }

    async fn download(&self, hashes: &HashSet<Hash>, provider: EndpointId) -> Result<()> {
        let downloader = self.blobs.downloader(self.router.endpoint());
        let downloads = stream::iter(hashes.iter().map(Ok))
            .try_for_each_concurrent(CONCURRENT_DOWNLOADS, |&hash| {
                downloader.download(hash, [provider]).into_future()
            });
        Ok(tokio::time::timeout(SYNC_TIMEOUT, downloads).await??)
    }

    /// Makes the entries and values of `doc` durable.
    async fn flush(&self, doc: &Doc) -> Result<()> {
        // The document store commits its open transaction before it runs a query.
        doc.get_one(Query::key_exact("absent")).await?;
        Ok(self.blobs.sync_db().await?)
    }

    pub(crate) async fn read(&self, doc: &Doc, key: &str) -> Result<Vec<u8>> {
        let entry = doc
            .get_one(Query::key_exact(key))
            .await?
            .ok_or("entry is missing")?;
        Ok(self.blobs.get_bytes(entry.content_hash()).await?.into())
    }

    pub(crate) async fn stop(self) -> Result {
        Ok(self.router.shutdown().await?)
    }
}

/// Measures one node while it writes `workload`, and then an empty node until all values are
/// durable there.
pub(super) async fn write_and_sync(workload: Workload) -> Result<(Timing, Timing)> {
    let writer_dir = TempDir::new()?;
    let reader_dir = TempDir::new()?;
    let writer = IrohNode::start(writer_dir.path()).await?;
    let stopwatch = Stopwatch::start();
    let source = writer.write(workload.iter()).await?;
    let write_timing = stopwatch.read();
    let ticket = source
        .share(ShareMode::Read, AddrInfoOptions::Addresses)
        .await?;
    let mut missing: HashSet<Hash> = workload.iter().map(|(_, value)| Hash::new(value)).collect();

    let stopwatch = Stopwatch::start();
    let reader = IrohNode::start(reader_dir.path()).await?;
    let doc = reader.docs.import_namespace(ticket.capability).await?;
    let mut events = doc.subscribe().await?;
    doc.start_sync(ticket.nodes).await?;
    while !missing.is_empty() {
        let event = tokio::time::timeout(SYNC_TIMEOUT, events.next()).await?;
        match event.ok_or("event stream ended")?? {
            LiveEvent::ContentReady { hash } => {
                missing.remove(&hash);
            }
            LiveEvent::PendingContentReady => break,
            _ => {}
        }
    }
    drop(events);
    // iroh-docs does not retry a download that has failed.
    reader
        .download(&missing, writer.router.endpoint().id())
        .await?;
    reader.flush(&doc).await?;
    let timing = stopwatch.read();
    print_figure("iroh_docs_retried_values", missing.len() as f64);

    writer.router.shutdown().await?;
    for (key, value) in workload.sample() {
        assert_eq!(reader.read(&doc, &key).await?, value.into_bytes(), "{key}");
    }
    reader.router.shutdown().await?;
    Ok((write_timing, timing))
}
