//! The file of known peers (WS-39).

use std::fs;
use std::sync::Arc;
use std::time::Instant;

use interbot_ws2p::{Blockstamp, MAX_PEER_DOCUMENT_LEN, Ws2p, Ws2pConfig, Ws2pId};

use super::options::start_with_chain;
use super::*;

/// Starts a node that has the peer file `path`, and that no peer can dial.
fn start(dir: &Path, path: &Path, arguments: &[&str]) -> NodeProcess {
    let path = path.to_str().expect("the path is UTF-8");
    let fixed = ["--peers", path, "--advertise", "127.0.0.1:1"];
    NodeProcess::start(dir, "node", &[&fixed, arguments].concat())
}

/// Waits until the file has the endpoint of `peer`, and returns its content.
fn wait_until_saved(path: &Path, peer: &NodeProcess) -> String {
    let (_, port) = peer.address.split_once(':').expect("it has a port");
    let deadline = Instant::now() + EVENT_TIMEOUT;
    loop {
        let content = fs::read_to_string(path).unwrap_or_default();
        if content.contains(&format!(" {port}\"")) || content.contains(&format!("\"port\":{port}"))
        {
            return content;
        }
        assert!(Instant::now() < deadline, "no port {port} in {content}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Returns a peer document of the key with this seed byte, for an address where nothing listens.
fn peer_document(seed: u8, stamp: &str) -> Value {
    let key = public_key(seed);
    let endpoint = "WS2P 0000000a 127.0.0.1 1";
    let text = format!(
        "Version: 10\nType: Peer\nCurrency: g1\nPublicKey: {key}\nBlock: {stamp}\n\
         Endpoints:\n{endpoint}\n"
    );
    let signature = STANDARD.encode(RustCrypto.signer(&[seed; 32]).sign(text.as_bytes()));
    json!({ "pubkey": key, "block": stamp, "endpoints": [endpoint], "signature": signature })
}

#[test]
fn restarted_node_finds_the_network_without_a_url() {
    for option in ["--dial", "--dial-v2"] {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path();
        let path = dir.join("peers");
        let (_, tip) = chain(dir);
        let mut hub = start_with_chain(dir, "hub", &["--v2"]);
        let url = if option == "--dial" {
            hub.v1()
        } else {
            hub.v2()
        };
        let other = NodeProcess::start(dir, "other", &[option, &url]);
        hub.wait("head", &json!({ "pubkey": other.key }));

        let node = start(dir, &path, &[option, &url]);
        wait_until_saved(&path, &hub);
        wait_until_saved(&path, &other);
        drop(node);
        drop(hub);

        let mut node = start(dir, &path, &["--v2", "--member", &public_key(ISSUER)]);
        node.wait(
            "connected",
            &json!({ "pubkey": other.key, "role": "client" }),
        );
        node.wait("document", &json!({ "blockstamp": tip }));
    }
}

#[test]
fn frozen_key_and_peers_open_whole() {
    let dir = tempfile::tempdir().unwrap();
    interbot_testkit::frozen::copy_files("ws2p", dir.path());

    // The file has a peer document of version 1, and a peer card of version 2.
    let node = start(dir.path(), &dir.path().join("peers.jsonl"), &["--v2"]);
    assert_eq!(node.key, "kdMA1f2Vr34ZdfEiGYSaTHfPWpJTYG86b2B5NVSHKCv");
    node.wait_for_diagnostic("peers.jsonl: 2");
}

#[test]
fn stored_peer_is_trusted_for_blocks_only_if_its_url_is_given() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("peers");
    let (_, tip) = chain(dir.path());
    let mut hub = start_with_chain(dir.path(), "hub", &[]);

    // The URL differs from the endpoint in the hub's document.
    let url = hub.v1().replace("127.0.0.1", "localhost");
    for _ in 0..2 {
        let mut node = start(dir.path(), &path, &["--dial", &url]);
        node.wait("document", &json!({ "blockstamp": tip }));
        wait_until_saved(&path, &hub);
        drop(node);
        hub.wait("closed", &json!({}));
        hub.events.clear();
    }

    start(dir.path(), &path, &[]).wait_for_diagnostic("not signed by a known member");
}

#[test]
fn damaged_and_forged_documents_are_reported_and_the_others_kept() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("peers");
    let hub = NodeProcess::start(dir.path(), "hub", &["--v2"]);
    let node = start(dir.path(), &path, &["--dial-v2", &hub.v2()]);
    let forged_card = wait_until_saved(&path, &hub).replace("\"v2\"", "\"v3\"");
    drop(node);

    let stamp = Blockstamp::before_genesis().to_string();
    let [mut forged, mut padded, valid] = [1, 2, 3].map(|seed| peer_document(seed, &stamp));
    forged["endpoints"][0] = json!("WS2P 0000000a 127.0.0.1 2");
    padded["status"] = json!(" ".repeat(MAX_PEER_DOCUMENT_LEN));
    let lines = format!("{forged}\n{padded}\n{forged_card}{valid}\n");
    let original = [b"{\"pub\xff\n", lines.as_bytes()].concat();
    fs::write(&path, &original).unwrap();
    let old_file = dir.path().join("old");
    fs::hard_link(&path, &old_file).unwrap();

    let hub = NodeProcess::start(dir.path(), "second hub", &[]);
    let node = start(dir.path(), &path, &["--dial", &hub.v1()]);
    node.wait_for_diagnostic("line 1: not a JSON document");
    node.wait_for_diagnostic("line 2: document has an invalid signature");
    node.wait_for_diagnostic("line 3: not a JSON document of at most");
    node.wait_for_diagnostic("line 4: peer card has an invalid signature");

    let saved = wait_until_saved(&path, &hub);
    assert_eq!(saved.lines().count(), 2, "{saved}");
    assert!(saved.contains(&valid.to_string()), "{saved}");
    assert_eq!(fs::read(old_file).unwrap(), original, "written in place");
}

#[test]
#[cfg(unix)]
fn special_file_and_symbolic_link_are_not_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let [fifo, link, target] = ["fifo", "link", "target"].map(|name| dir.path().join(name));
    let hub = NodeProcess::start(dir.path(), "hub", &[]);
    Command::new("mkfifo").arg(&fifo).status().unwrap();
    let node = start(dir.path(), &fifo, &["--dial", &hub.v1()]);
    fs::write(&fifo, "").unwrap();
    node.wait_for_diagnostic("the peers are not saved");

    // A node that starts later has saved the hub, so the first would have done so too.
    std::os::unix::fs::symlink(&target, &link).unwrap();
    let later_dir = tempfile::tempdir().unwrap();
    let _later = start(later_dir.path(), &link, &["--dial", &hub.v1()]);
    wait_until_saved(&target, &hub);
    assert!(!fifo.is_file() && link.is_symlink());
}

#[test]
#[cfg(target_os = "linux")]
fn link_to_a_deleted_file_is_only_read() {
    let dir = tempfile::tempdir().unwrap();
    let deleted = tempfile::tempfile().unwrap();
    let descriptor = std::os::fd::AsRawFd::as_raw_fd(&deleted);
    let link = format!("/proc/{}/fd/{descriptor}", std::process::id());
    start(dir.path(), link.as_ref(), &[]).wait_for_diagnostic("the peers are not saved");
}

#[test]
fn file_without_any_valid_document_is_not_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notes");
    fs::write(&path, "a secret\n").unwrap();
    let hub = NodeProcess::start(dir.path(), "hub", &[]);
    let node = start(dir.path(), &path, &["--dial", &hub.v1()]);
    node.wait_for_diagnostic("is not overwritten");

    // A node that starts later has saved the hub, so the first would have done so too.
    let later_dir = tempfile::tempdir().unwrap();
    let later_path = later_dir.path().join("peers");
    let _later = start(later_dir.path(), &later_path, &["--dial", &hub.v1()]);
    wait_until_saved(&later_path, &hub);
    assert_eq!(fs::read_to_string(path).unwrap(), "a secret\n");
}

#[test]
fn file_is_bounded_and_only_expired_peers_make_room() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("peers");
    let (_, tip) = chain(dir.path());
    let expired = peer_document(0, &blockstamp(&test_blocks()[1]));
    let mut documents = vec![expired.clone()];
    documents.extend((101..250).map(|seed| peer_document(seed, &tip)));
    write_blocks(&path, &documents);
    let file = fs::File::options().write(true).open(&path).unwrap();
    file.set_len(40 << 20).unwrap();
    drop(file);

    let hub = start_with_chain(dir.path(), "hub", &[]);
    let mut node = start(dir.path(), &path, &["--dial", &hub.v1()]);
    node.wait_for_diagnostic("skipping all but the first");
    node.wait_for_diagnostic("line 101: too many peers");

    // With the chain, the node can tell which document has expired.
    node.wait("document", &json!({ "blockstamp": tip }));
    let newcomer = NodeProcess::start(dir.path(), "newcomer", &["--dial", &node.v1()]);
    let saved = wait_until_saved(&path, &newcomer);
    assert_eq!(saved.lines().count(), 100);
    assert!(!saved.contains(&expired.to_string()));
}

#[test]
fn failed_save_is_reported_and_retried() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("missing/peers");
    let hub = NodeProcess::start(dir.path(), "hub", &[]);
    let node = start(dir.path(), &path, &["--dial", &hub.v1()]);
    node.wait_for_diagnostic("cannot save the peers");

    fs::create_dir(dir.path().join("missing")).unwrap();
    wait_until_saved(&path, &hub);
}

#[test]
#[cfg(unix)]
fn peers_are_saved_on_sigterm() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("missing/peers");
    let hub = NodeProcess::start(dir.path(), "hub", &[]);
    let mut node = start(dir.path(), &path, &["--dial", &hub.v1()]);
    node.wait_for_diagnostic("cannot save the peers");

    // The next regular attempt is a second away.
    fs::create_dir(dir.path().join("missing")).unwrap();
    interbot_testkit::process::terminate(&mut node.child);
    assert!(fs::read_to_string(path).unwrap().contains(&hub.key));
}

#[test]
fn node_without_any_way_to_a_peer_does_not_start() {
    assert_fails("--key key --peers peers", "no peer to dial");
}

#[test]
fn peer_card_is_kept_but_not_dialled_without_version_2() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("peers");
    let hub = NodeProcess::start(dir.path(), "hub", &["--v2"]);
    let first_run = start(dir.path(), &path, &["--dial-v2", &hub.v2()]);
    let card = wait_until_saved(&path, &hub);
    drop(first_run);
    start(dir.path(), &path, &[]).wait_for_diagnostic("dialled only with --v2");

    let now = interbot::Instant::ZERO;
    let identity = Identity::from_seed([1; 32]);
    let config = Ws2pConfig::new("g1", Ws2pId(1));
    let mut node = Ws2p::new(Arc::new(RustCrypto), &identity, config, [2; 32], now);
    node.add_stored_peer(now, &card).unwrap();
    node.handle_timeout(now);
    assert_eq!(node.poll(), None);
    assert_eq!(Vec::from_iter(node.stored_peers()), [card.trim_end()]);
}
