//! The iroh-docs side: two nodes with persistent stores, without relays or address lookup.

use std::net::{Ipv4Addr, SocketAddr};

use iroh::endpoint::presets;
use iroh::protocol::Router;
use iroh::{Endpoint, RelayMode};
use iroh_blobs::BlobsProtocol;
use iroh_blobs::store::fs::FsStore;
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
use crate::Result;

/// Number of concurrent writes while the writer is filled.
const CONCURRENT_WRITES: usize = 256;

struct IrohNode {
    router: Router,
    blobs: FsStore,
    docs: Docs,
    _dir: TempDir,
}

impl IrohNode {
    async fn start() -> Result<Self> {
        let dir = TempDir::new()?;
        let builder = Endpoint::builder(presets::Minimal)
            .relay_mode(RelayMode::Disabled)
            .clear_address_lookup()
            .clear_ip_transports();
        let endpoint = builder
            .bind_addr(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?
            .bind()
            .await?;
        let blobs = FsStore::load(dir.path().join("blobs")).await?;
        let gossip = Gossip::builder().spawn(endpoint.clone());
        let docs = Docs::persistent(dir.path().into())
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
            _dir: dir,
        })
    }

    /// Creates a document that contains `workload`.
    async fn write(&self, workload: Workload) -> Result<Doc> {
        let (doc, author) = (self.docs.create().await?, self.docs.author_default().await?);
        let mut writes = JoinSet::new();
        for (key, value) in workload.iter() {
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

    /// Makes the entries and values of `doc` durable.
    async fn flush(&self, doc: &Doc) -> Result<()> {
        // The document store commits its open transaction before it runs a query.
        doc.get_one(Query::key_exact("absent")).await?;
        Ok(self.blobs.sync_db().await?)
    }

    async fn read(&self, doc: &Doc, key: &str) -> Result<Vec<u8>> {
        let entry = doc
            .get_one(Query::key_exact(key))
            .await?
            .ok_or("entry is missing")?;
        Ok(self.blobs.get_bytes(entry.content_hash()).await?.into())
    }
}

/// Measures one node while it writes `workload`, and then an empty node until all values are
/// durable there.
pub(super) async fn write_and_sync(workload: Workload) -> Result<(Timing, Timing)> {
    let writer = IrohNode::start().await?;
    let stopwatch = Stopwatch::start();
    let source = writer.write(workload).await?;
    let write_timing = stopwatch.read();
    let ticket = source
        .share(ShareMode::Read, AddrInfoOptions::Addresses)
        .await?;

    let stopwatch = Stopwatch::start();
    let reader = IrohNode::start().await?;
    let doc = reader.docs.import_namespace(ticket.capability).await?;
    let mut events = doc.subscribe().await?;
    doc.start_sync(ticket.nodes).await?;
    let mut values = 0;
    while values < workload.entries {
        let event = tokio::time::timeout(SYNC_TIMEOUT, events.next()).await?;
        if let LiveEvent::ContentReady { .. } = event.ok_or("event stream ended")?? {
            values += 1;
        }
    }
    drop(events);
    reader.flush(&doc).await?;
    let timing = stopwatch.read();

    writer.router.shutdown().await?;
    for (key, value) in workload.sample() {
        assert_eq!(reader.read(&doc, &key).await?, value.into_bytes(), "{key}");
    }
    reader.router.shutdown().await?;
    Ok((write_timing, timing))
}
