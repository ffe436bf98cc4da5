//! Downloads from peers that store only the end of the chain (WS-38).

use super::*;

fn start_with_blocks(dir: &Path, name: &str, blocks: &[Value], arguments: &[&str]) -> NodeProcess {
    let path = dir.join(format!("{name}.jsonl"));
    write_blocks(&path, blocks);
    let blocks = ["--blocks", path.to_str().expect("the path is UTF-8")];
    NodeProcess::start(dir, name, &[&blocks, arguments].concat())
}

fn wait_for_blocks(node: &mut NodeProcess, blocks: &[Value]) {
    for block in [&blocks[0], &blocks[blocks.len() - 1]] {
        node.wait("document", &json!({ "blockstamp": blockstamp(block) }));
    }
}

#[test]
fn empty_node_gets_the_chain_from_a_peer_that_has_only_its_end() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = extended(&[], ISSUER, 1_100);

    // A download with version 2 starts at a chunk boundary, if the peer stores one.
    for (stored, first_with_v2) in [
        (100..1_100, 250),
        (1_037..1_100, 1_037),
        (1..3, 1),
        (249..250, 249),
    ] {
        let source = start_with_blocks(dir.path(), "source", &blocks[stored.clone()], &["--v2"]);
        let expected = &blocks[first_with_v2..stored.end];

        let mut second = NodeProcess::start(dir.path(), "second", &["--dial-v2", &source.v2()]);
        wait_for_blocks(&mut second, expected);

        let mut third = NodeProcess::start(dir.path(), "third", &["--dial", &second.v1()]);
        wait_for_blocks(&mut third, expected);
    }
}

#[test]
fn fork_is_resolved_if_either_node_has_few_blocks_before_it() {
    let dir = tempfile::tempdir().unwrap();
    let common = extended(&[], ISSUER, 30);
    let short = extended(&common, 10, 2);
    let long = extended(&common, ISSUER, 10);

    for (ours, theirs) in [(&short[..], &long[25..]), (&short[25..], &long[5..])] {
        let source = start_with_blocks(dir.path(), "source", theirs, &[]);
        let mut node = start_with_blocks(dir.path(), "node", ours, &["--dial", &source.v1()]);
        wait_for_blocks(&mut node, &long[30..]);
    }
}

#[test]
fn node_says_why_it_cannot_get_the_chain() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = extended(&[], ISSUER, 30);
    let other = extended(&[], 10, 30);
    let mut altered = blocks.clone();
    altered[10]["time"] = json!(2);

    for (theirs, option, reason) in [
        (&blocks[20..], "--dial", "it does not store block 10"),
        (&blocks[20..], "--dial-v2", "it does not store block 10"),
        (&other[5..], "--dial", "it is on another branch"),
        (&altered[..], "--dial", "the content of its block 10"),
        (&altered[..], "--dial-v2", "it sent no valid response"),
    ] {
        let source = start_with_blocks(dir.path(), "source", theirs, &["--v2"]);
        let url = if option == "--dial" {
            source.v1()
        } else {
            source.v2()
        };
        let node = start_with_blocks(dir.path(), "node", &blocks[..10], &[option, &url]);
        node.wait_for_diagnostic(&format!("from {:.8}: {reason}", source.key));
    }

    let node = NodeProcess::start(dir.path(), "node", &[]);
    let _source = start_with_blocks(dir.path(), "source", &blocks, &["--dial", &node.v1()]);
    node.wait_for_diagnostic("block 0 is not signed by a known member");
}

#[test]
fn node_that_has_a_source_does_not_advise_dialling_a_peer_that_may_be_it() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = extended(&[], ISSUER, 3);
    let node = NodeProcess::start(dir.path(), "node", &["--dial", "ws://127.0.0.1:1"]);
    let _peer = start_with_blocks(dir.path(), "peer", &blocks, &["--dial", &node.v1()]);

    let mut lines = std::iter::from_fn(|| node.diagnostics.recv_timeout(EVENT_TIMEOUT).ok());
    let warning = lines.find(|line| line.contains("known member")).unwrap();
    assert!(!warning.contains("--dial"), "{warning}");
}
