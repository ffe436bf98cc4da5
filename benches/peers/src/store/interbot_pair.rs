//! The interbot side: two bots on the tokio host, with TLS and file storage.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use interbot::Identity;
use interbot::api::SyncPhase;
use interbot::client::Bot;
use interbot_host::{Builder, write_key};
use tempfile::TempDir;
use tokio::net::TcpListener;

use super::proxy::{self, Traffic};
use super::{SYNC_TIMEOUT, Stopwatch, Timing, Workload, disk_writes};
use crate::Result;

const NAMESPACE: &str = "bench";
const WRITER: u8 = 1;
const READER: u8 = 2;
/// Time for which traffic is still counted after a sync, to include a redundant second session.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// The measurements of one bulk write.
pub(super) struct BulkWrite {
    pub(super) timing: Timing,
    pub(super) disk_bytes: f64,
}

/// The measurements of one cold sync.
pub(super) struct ColdSync {
    pub(super) timing: Timing,
    /// The bytes that the empty bot sent, divided by those that it received.
    pub(super) upload_ratio: f64,
}

/// A running bot that has written a workload, and is reachable only through a proxy.
pub(super) struct InterbotWriter {
    bot: Bot,
    workload: Workload,
    address: SocketAddr,
    proxy: TcpListener,
    dir: TempDir,
}

fn identity(number: u8) -> Identity {
    Identity::from_seed([number; 32])
}

fn builder(dir: &TempDir, number: u8) -> Result<Builder> {
    let dir = dir.path().join(number.to_string());
    std::fs::create_dir(&dir)?;
    write_key(dir.join("key"), &identity(number))?;
    let members = [WRITER, READER].map(|number| identity(number).id());
    Ok(Builder::new(dir).fixed_members("bench", members))
}

impl InterbotWriter {
    /// Starts a bot and writes `workload` to it.
    pub(super) async fn start(workload: Workload) -> Result<(Self, BulkWrite)> {
        let (dir, proxy) = (TempDir::new()?, TcpListener::bind("127.0.0.1:0").await?);
        let address = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        let bot = builder(&dir, WRITER)?
            .listen(address.to_string())
            .advertise(proxy.local_addr()?.to_string())
            .start()
            .await?;
        let (stopwatch, earlier_bytes) = (Stopwatch::start(), disk_writes()?);
        let report = bot
            .map::<String>(NAMESPACE)
            .put_many(workload.iter())
            .await?;
        assert_eq!(report.rejected, []);
        let write = BulkWrite {
            timing: stopwatch.read(),
            disk_bytes: disk_writes()? - earlier_bytes,
        };
        let writer = Self {
            bot,
            workload,
            address,
            proxy,
            dir,
        };
        Ok((writer, write))
    }

    /// Starts an empty bot, and measures it until it is synchronised and all values are durable.
    pub(super) async fn cold_sync(self) -> Result<ColdSync> {
        let (traffic, proxy_address) = (Arc::new(Traffic::default()), self.proxy.local_addr()?);
        let proxy = tokio::spawn(proxy::serve(self.proxy, self.address, traffic.clone()));

        let stopwatch = Stopwatch::start();
        let reader = builder(&self.dir, READER)?
            .connect(self.bot.id(), proxy_address.to_string())
            .start()
            .await?;
        reader.ready_within(SYNC_TIMEOUT).await?;
        while !is_synchronised(&reader, self.workload.entries).await? {
            stopwatch.tick().await?;
        }
        // A write is confirmed only after all earlier ones are durable.
        reader.map(NAMESPACE).put("done", &()).await?;
        let timing = stopwatch.read();

        tokio::time::sleep(SETTLE_TIME).await;
        let upload_ratio = traffic.upload_ratio();
        self.bot.stop().await?;
        proxy.abort();
        for (key, value) in self.workload.sample() {
            assert_eq!(reader.map(NAMESPACE).get(&key).await?, Some(value));
        }
        reader.stop().await?;
        Ok(ColdSync {
            timing,
            upload_ratio,
        })
    }
}

/// Writes `workload` to one of two linked bots, and measures from the first write until all values
/// are durable at the other. `is_reversed` swaps their keys.
pub(super) async fn follow_bulk_write(workload: Workload, is_reversed: bool) -> Result<Timing> {
    let (writer, reader) = if is_reversed {
        (READER, WRITER)
    } else {
        (WRITER, READER)
    };
    let dir = TempDir::new()?;
    let address = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let writer = builder(&dir, writer)?
        .listen(address.to_string())
        .start()
        .await?;
    let reader = builder(&dir, reader)?
        .connect(writer.id(), address.to_string())
        .start()
        .await?;
    let stopwatch = Stopwatch::start();
    while !is_synchronised(&writer, 0).await? || !is_synchronised(&reader, 0).await? {
        stopwatch.tick().await?;
    }

    let stopwatch = Stopwatch::start();
    let report = writer
        .map::<String>(NAMESPACE)
        .put_many(workload.iter())
        .await?;
    assert_eq!(report.rejected, []);
    while reader.status().await?.data.entries < workload.entries as u64 {
        stopwatch.tick().await?;
    }
    // A write is confirmed only after all earlier ones are durable.
    reader.map(NAMESPACE).put("done", &()).await?;
    let timing = stopwatch.read();

    writer.stop().await?;
    for (key, value) in workload.sample() {
        assert_eq!(reader.map(NAMESPACE).get(&key).await?, Some(value));
    }
    reader.stop().await?;
    Ok(timing)
}

async fn is_synchronised(bot: &Bot, entries: usize) -> Result<bool> {
    let data = bot.status().await?.data;
    Ok(data.entries >= entries as u64 && data.phase == SyncPhase::Synchronised)
}
