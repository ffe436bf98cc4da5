//! Measures interbot and the libraries it is compared with, side by side in one run. See README.md.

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
mod sync;
use interbot_testkit::timing;
mod tls;

use std::process::ExitCode;

const USAGE: &str = "usage: cargo run --release -- COMPARISON [--quick | --long | --cpu]

comparisons:
  link    handshakes and records, against their primitives, snow, and rustls
  gossip  simulated communities of a thousand and more, against iroh-gossip, plumtree with hyparview, and foca
  tree    the tree of shared data, against merkle-search-tree
  sync    that, and data made equal, against negentropy, merkle-search-tree and riblt
  host    the ready host over sockets with TLS, against a NATS server, and against its own parts

--quick, for the last two: at most 100,000 entries
--long, for gossip: a hundred seeds, and ten thousand nodes of iroh-gossip's
--cpu, for gossip: only what a message costs, everybody in turns";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let report = match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["link"] => link::compare(),
        ["gossip"] => gossip::compare(false),
        ["gossip", "--long"] => gossip::compare(true),
        ["gossip", "--cpu"] => gossip::compare_cpu(),
        ["host"] => host::compare(),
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
