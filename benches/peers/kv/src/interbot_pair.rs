//! The interbot side: two bots on the tokio host, with TLS and file storage.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use interbot::Identity;
use interbot::protocol::data::replica::SyncState;
use interbot_host::{Community, CommunityBuilder, RecordFile};
use tempfile::TempDir;
use tokio::net::TcpListener;

use crate::proxy::{self, Traffic};
use crate::{Result, Stopwatch, Timing, Workload};

const NAMESPACE: &str = "bench";
const WRITER: u8 = 1;
const READER: u8 = 2;
/// Time for which traffic is still counted after a sync, to include a redundant second session.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// The measurements of one cold sync.
pub(crate) struct ColdSync {
    pub(crate) timing: Timing,
    /// The bytes that the empty bot sent, divided by those that it received.
    pub(crate) upload_ratio: f64,
}

/// A running bot that has written a workload, and is reachable only through a proxy.
pub(crate) struct InterbotWriter {
    bot: Community,
    workload: Workload,
    address: SocketAddr,
    proxy: TcpListener,
    dir: TempDir,
}

fn identity(number: u8) -> Identity {
    Identity::from_seed([number; 32])
}

fn builder(dir: &TempDir, number: u8) -> Result<CommunityBuilder> {
    let storage = RecordFile::open(&dir.path().join(number.to_string()))?;
    let members = [WRITER, READER].map(|number| identity(number).id());
    Ok(Community::with_store(identity(number), storage).members("bench", members))
}

impl InterbotWriter {
    /// Starts a bot and writes `workload` to it.
    pub(crate) async fn start(workload: Workload) -> Result<Self> {
        let (dir, proxy) = (TempDir::new()?, TcpListener::bind("127.0.0.1:0").await?);
        let address = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        let bot = builder(&dir, WRITER)?
            .listen(address.to_string())
            .address(proxy.local_addr()?.to_string())
            .start()
            .await?;
        bot.put_many(NAMESPACE, workload.iter(), |_| {}).await?;
        Ok(Self {
            bot,
            workload,
            address,
            proxy,
            dir,
        })
    }

    /// Starts an empty bot, and measures it until it is synchronised and all values are durable.
    pub(crate) async fn cold_sync(self, round_trip: Duration) -> Result<ColdSync> {
        let (traffic, proxy_address) = (Arc::new(Traffic::default()), self.proxy.local_addr()?);
        let proxy = tokio::spawn(proxy::serve(
            self.proxy,
            self.address,
            round_trip,
            traffic.clone(),
        ));

        let stopwatch = Stopwatch::start();
        let reader = builder(&self.dir, READER)?
            .knows(self.bot.id(), proxy_address.to_string())
            .start()
            .await?;
        while !is_synchronised(&reader, self.workload.entries).await? {
            stopwatch.tick().await?;
        }
        // A write is confirmed only after all earlier ones are durable.
        reader.put(NAMESPACE, "done", "").await?;
        let timing = stopwatch.read();

        tokio::time::sleep(SETTLE_TIME).await;
        let upload_ratio = traffic.upload_ratio();
        self.bot.stop().await?;
        proxy.abort();
        for (key, value) in self.workload.sample() {
            assert_eq!(
                reader.get(NAMESPACE, &key).await?,
                Some(value.into()),
                "{key}"
            );
        }
        reader.stop().await?;
        Ok(ColdSync {
            timing,
            upload_ratio,
        })
    }
}

async fn is_synchronised(bot: &Community, entries: usize) -> Result<bool> {
    let result = bot.with(move |node, _| {
        // The status includes the Merkle root, which is too expensive to compute at every poll.
        node.data().is_some_and(|data| data.len() >= entries)
            && node
                .data_status()
                .is_some_and(|status| matches!(status.state, SyncState::Synchronised { .. }))
    });
    Ok(result.await?)
}
