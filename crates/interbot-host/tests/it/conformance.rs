//! Runs the library's conformance check for hosts on the tokio host and the mio example.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use interbot::Options;
use interbot::prelude::*;
use interbot::sim::{HostUnderTest, StorageCopier, check_host};
use interbot_host::Builder;
use tokio::net::TcpSocket;
use tokio::runtime::Runtime;

use crate::examples::mio_host;
use crate::support::*;

/// Runs one slot on mio and the others on tokio, so that each host also checks the other's TLS.
struct MixedHosts {
    mio_slot: usize,
    runtime: Runtime,
    addresses: [SocketAddr; 5],
    dirs: Dirs,
}

impl HostUnderTest for MixedHosts {
    fn start(&mut self, slot: usize, options: Options) -> Result<Bot, Error> {
        let (dir, address) = (self.dirs.path(&slot.to_string()), self.addresses[slot]);
        if slot != self.mio_slot {
            let builder = Builder::new(dir)
                .options(options)
                .listen(address.to_string());
            return self.runtime.block_on(builder.start());
        }
        let (sender, bot) = mpsc::channel();
        std::thread::spawn(move || {
            mio_host::run(dir.to_str().unwrap(), address, options, |bot| {
                sender.send(bot).unwrap()
            })
            .unwrap();
        });
        bot.recv().map_err(|_| Error::stopped())
    }

    fn run_for(&mut self, duration: Duration) {
        std::thread::sleep(duration);
    }

    fn storage_copier(&self) -> StorageCopier {
        let root = self.dirs.root().to_owned();
        Box::new(move |from, to| copy_dir(&root.join(from.to_string()), &root.join(to.to_string())))
    }
}

fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let (source, target) = (entry.path(), to.join(entry.file_name()));
        if source.is_dir() {
            copy_dir(&source, &target);
        } else if source.is_file() {
            fs::copy(source, target).unwrap();
        }
    }
}

/// Binds a free port without listening on it, so that no other test gets it while its bot is down.
fn reserve_port() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(LOOPBACK.parse().unwrap()).unwrap();
    socket
}

#[test]
#[cfg_attr(windows, ignore = "Windows locks an open database against the test")]
fn tokio_and_mio_hosts_keep_the_contract_in_both_roles() {
    for mio_slot in [0, 1] {
        let sockets = [(); 5].map(|()| reserve_port());
        let addresses = sockets
            .each_ref()
            .map(|socket| socket.local_addr().unwrap());
        // Only Linux lets a bot listen on a port that is still reserved.
        let _reserved = cfg!(target_os = "linux").then_some(sockets);

        let (runtime, dirs) = (Runtime::new().unwrap(), Dirs::new());
        check_host(&mut MixedHosts {
            mio_slot,
            runtime,
            addresses,
            dirs,
        })
        .unwrap();
    }
}
