//! Benchmarks that compare interbot with other libraries. `README.md` describes the method.

mod aws_lc;
mod gossip;
mod host;
mod link;
mod memory;
mod noise;
#[path = "../../support/pair.rs"]
mod pair;
#[path = "../../support/public_key.rs"]
mod public_key;
#[path = "../../support/record.rs"]
mod record;
mod report;
mod restart;
mod sync;
mod tls;

use std::process::ExitCode;

use interbot_testkit::timing;

const USAGE: &str = "usage: cargo run --release -- COMPARISON [--quick | --long | --cpu]

comparisons:
  link    handshake and record layer, against the bare primitives, snow and rustls
  gossip  simulated broadcast among 1,000 to 10,000 nodes, against iroh-gossip, plumtree and foca
  tree    the Merkle tree, against merkle-search-tree
  sync    `tree`, plus set reconciliation against negentropy, merkle-search-tree and riblt
  host    the tokio host over TLS sockets, against a NATS server and against its own components
  restart time and memory of a restart with a large store; needs Linux and 3 GB of disk space

options:
  --quick  tree, sync: use at most 100,000 entries
  --long   gossip: use 100 seeds for mass failures, and run iroh-gossip with 10,000 nodes
  --cpu    gossip: measure only the CPU time per broadcast, with the libraries interleaved";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let report = match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["link"] => link::compare(),
        ["gossip"] => gossip::compare(false),
        ["gossip", "--long"] => gossip::compare(true),
        ["gossip", "--cpu"] => gossip::compare_cpu(),
        ["host"] => host::compare(),
        ["restart"] => restart::measure().expect("the measurement failed"),
        [restart::CHILD_ARGUMENT, dir] => {
            restart::child(dir).expect("the restart failed");
            return ExitCode::SUCCESS;
        }
        ["tree"] => sync::compare_trees(false),
        ["tree", "--quick"] => sync::compare_trees(true),
        ["sync"] => sync::compare(false),
        ["sync", "--quick"] => sync::compare(true),
        _ => {
            eprintln!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    report.print();
    ExitCode::SUCCESS
}
