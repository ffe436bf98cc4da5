//! The demo's bots, and the faults that can be injected into them.
//!
//! Each bot advertises the address of a TCP relay, which a partition interrupts. Each also has a
//! runtime of its own, so that it can be killed without its sockets being closed.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use interbot::api::{Error, ErrorKind};
use interbot::client::Bot;
use interbot::{Identity, Options};
use interbot_host::{Builder, MemoryStorage, random_seed};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{oneshot, watch};

use crate::error::{Context, Result};

/// The time after which a silent peer counts as dead. The defaults would take 35 s.
pub(super) const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);

struct Member {
    name: &'static str,
    bot: Bot,
    address: SocketAddr,
}

pub(super) struct Cluster {
    members: Vec<Member>,
    is_partitioned: watch::Sender<bool>,
}

impl Default for Cluster {
    fn default() -> Self {
        Self {
            members: Vec::new(),
            is_partitioned: watch::Sender::new(false),
        }
    }
}

impl Cluster {
    /// Starts a bot that joins with `invitation`, or else creates the community.
    pub(super) async fn start(
        &mut self,
        name: &'static str,
        invitation: Option<String>,
    ) -> Result<Bot> {
        // The bot listens on one port and advertises the other, so that all its inbound connections
        // pass through `forward`.
        let (listener, address) = bind().await?;
        let (relay, relay_address) = bind().await?;
        tokio::spawn(forward(relay, address, self.is_partitioned.subscribe()));

        let builder =
            Builder::with_storage(Identity::from_seed(random_seed()), MemoryStorage::default())
                .name(name)
                .listener(listener.into_std().context("cannot listen")?)
                .advertise(relay_address.to_string())
                .create_or_join(invitation)
                .configure(shorten_keepalive);

        // The bot runs on a single thread of its own, which `kill` can block.
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .context("cannot start a runtime")?;
        let (sender, started) = oneshot::channel();
        std::thread::spawn(move || {
            runtime.block_on(async {
                let _ = sender.send(builder.start().await);
                // The bot's tasks run only as long as `block_on` does.
                std::future::pending::<()>().await;
            });
        });
        // The outer error means that the thread has died, and the inner one that the start has
        // failed.
        let bot = started.await.map_err(|_| Error::stopped())??;

        self.members.push(Member {
            name,
            bot: bot.clone(),
            address: relay_address,
        });
        Ok(bot)
    }

    /// Returns the running bots.
    pub(super) fn bots(&self) -> impl Iterator<Item = &Bot> {
        self.members.iter().map(|member| &member.bot)
    }

    pub(super) fn bot(&self, name: &str) -> Result<&Bot> {
        let member = self.members.iter().find(|member| member.name == name);
        member
            .map(|member| &member.bot)
            .ok_or_else(|| Error::new(ErrorKind::NotFound, format!("{name} is not running")))
    }

    /// Cuts all connections, and refuses new ones.
    pub(super) fn partition(&self) {
        self.is_partitioned.send_replace(true);
    }

    /// Ends the partition. The bots dial the first one at once, instead of after their backoff.
    pub(super) async fn heal(&self) -> Result<()> {
        self.is_partitioned.send_replace(false);
        let (first, others) = self.members.split_first().ok_or_else(Error::stopped)?;
        for member in others {
            // If this attempt fails, the bot keeps trying.
            let _ = member
                .bot
                .connect(first.bot.id(), first.address.to_string())
                .await;
        }
        Ok(())
    }

    /// Halts a bot for good, as a power failure would.
    pub(super) async fn kill(&mut self, name: &str) -> Result<()> {
        let (halting, halted) = oneshot::channel();
        // The task blocks the only thread of the bot's runtime.
        self.bot(name)?.spawn(async {
            let _ = halting.send(());
            loop {
                std::thread::park();
            }
        });
        halted.await.map_err(|_| Error::stopped())?;
        self.members.retain(|member| member.name != name);
        Ok(())
    }
}

/// Binds a free port on the loopback interface.
async fn bind() -> Result<(TcpListener, SocketAddr)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
        .await
        .context("cannot listen on loopback")?;
    let address = listener.local_addr().context("cannot listen on loopback")?;
    Ok((listener, address))
}

fn shorten_keepalive(options: &mut Options) {
    options.limits.idle_timeout = KEEPALIVE_TIMEOUT;
}

/// Forwards the connections of `relay` to `target` while there is no partition.
async fn forward(relay: TcpListener, target: SocketAddr, is_partitioned: watch::Receiver<bool>) {
    while let Ok((mut inbound, _)) = relay.accept().await {
        let mut is_partitioned = is_partitioned.clone();
        let copy = async move {
            let mut outbound = TcpStream::connect(target).await?;
            inbound.set_nodelay(true)?;
            outbound.set_nodelay(true)?;
            tokio::io::copy_bidirectional(&mut inbound, &mut outbound).await
        };
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ = is_partitioned.wait_for(|is_partitioned| *is_partitioned) => {}
                _ = copy => {}
            }
        });
    }
}
