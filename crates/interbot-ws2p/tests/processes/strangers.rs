//! A stranger cannot get its own blocks adopted or relayed, or make its keys members (WS-37), or
//! fill the node's memory by not reading (WS-41).

use std::net::TcpStream;
use std::sync::Arc;

use interbot::{Instant, LinkId};
use interbot_ws2p::{Query, Ws2p, Ws2pAction, Ws2pConfig, Ws2pEvent, Ws2pId};
use tokio_tungstenite::tungstenite::{self, Message, WebSocket};

use super::options::{heads, start_with_chain};
use super::*;

/// A peer that pushes arbitrary frames, and responds to no request by itself.
struct Stranger {
    node: Ws2p,
    link: LinkId,
    socket: WebSocket<TcpStream>,
}

impl Stranger {
    fn connect(target: &NodeProcess, seed: u8) -> Self {
        let stream = TcpStream::connect(&target.address).expect("the node listens");
        stream
            .set_read_timeout(Some(EVENT_TIMEOUT))
            .expect("the timeout is not zero");
        let (socket, _) =
            tungstenite::client(target.v1(), stream).expect("the node accepts a WebSocket");
        let (identity, config) = (
            Identity::from_seed([seed; 32]),
            Ws2pConfig::new("g1", Ws2pId(1)),
        );
        let mut node = Ws2p::new(
            Arc::new(RustCrypto),
            &identity,
            config,
            [2; 32],
            Instant::ZERO,
        );
        node.dial(Instant::ZERO, &target.v1());
        let Some(Ws2pAction::Dial { link, .. }) = node.poll() else {
            panic!("the node does not dial");
        };
        node.handle_dialled(Instant::ZERO, link);
        let mut stranger = Self { node, link, socket };
        stranger.run_until(|event| matches!(event, Ws2pEvent::Connected { .. }));
        stranger
    }

    fn run_until(&mut self, is_done: impl Fn(&Ws2pEvent) -> bool) {
        let mut has_happened = false;
        loop {
            while let Some(action) = self.node.poll() {
                match action {
                    Ws2pAction::Send { text, .. } => self
                        .socket
                        .send(Message::text(&*text))
                        .expect("the link is open"),
                    Ws2pAction::Notify(event) => has_happened |= is_done(&event),
                    _ => {}
                }
            }
            if has_happened {
                return;
            }
            if let Message::Text(text) = self.socket.read().expect("the node responds") {
                self.node.handle_text(Instant::ZERO, self.link, &text);
            }
        }
    }

    fn send(&mut self, frame: &Value) {
        self.socket
            .send(Message::text(frame.to_string()))
            .expect("the link is open");
    }

    /// Requests the whole chain, which has about 400 KB, this many times, and reads nothing.
    fn request_chain(&mut self, times: usize) {
        let body =
            json!({ "name": "BLOCKS_CHUNK", "params": { "count": BLOCKS, "fromNumber": 0 } });
        for _ in 0..times {
            self.send(&json!({ "reqId": "1", "body": body }));
        }
    }

    /// Pushes a frame, and waits until the peer has handled it.
    fn push(&mut self, body: Value) {
        self.send(&json!({ "body": body }));
        self.node
            .send_request(Instant::ZERO, self.link, Query::Current);
        self.run_until(|event| matches!(event, Ws2pEvent::Response { .. }));
    }

    /// Waits for a request, and responds with the body that `respond` returns for its body.
    fn serve(&mut self, respond: impl FnOnce(&Value) -> Value) {
        let request = loop {
            if let Message::Text(text) = self.socket.read().expect("the node sends a request") {
                let frame: Value = serde_json::from_str(&text).expect("a frame is JSON");
                if frame["reqId"].is_string() {
                    break frame;
                }
            }
        };

        let body = respond(&request["body"]);
        self.send(&json!({ "resId": request["reqId"], "body": body }));
    }

    fn push_block(&mut self, block: &Value) {
        self.push(json!({ "name": "BLOCK", "block": block }));
    }

    fn push_head(&mut self, seed: u8, block: &Value) {
        let line = format!("WS2P:HEAD:{}:{}", public_key(seed), blockstamp(block));
        let signature = STANDARD.encode(RustCrypto.signer(&[seed; 32]).sign(line.as_bytes()));
        self.push(json!({ "name": "HEAD", "heads": [{ "message": line, "sig": signature }] }));
    }
}

/// Returns the blockstamps of the blocks that `node` has reported so far.
fn reported_blocks(node: &NodeProcess) -> Vec<&str> {
    let blocks = node.events.iter().filter(|event| event["type"] == "BLOCK");
    blocks
        .map(|event| {
            event["blockstamp"]
                .as_str()
                .expect("a blockstamp is a string")
        })
        .collect()
}

#[test]
fn pushed_blocks_of_strangers_are_not_relayed_and_make_no_members() {
    let dir = tempfile::tempdir().unwrap();
    let mut hub = start_with_chain(dir.path(), "hub", &["--member", &public_key(10)]);
    // The observer would accept whatever the hub relays.
    let mut observer = start_with_chain(dir.path(), "observer", &["--dial", &hub.v1()]);
    hub.wait("connected", &json!({ "pubkey": observer.key }));
    let blocks = test_blocks();
    let [.., parent, tip] = &blocks[..] else {
        unreachable!()
    };

    let mut stranger = Stranger::connect(&hub, 1);
    let mut last = tip.clone();
    for seed in 100..120 {
        last = block(seed, Some(&last));
        stranger.push_block(&last);
        stranger.push_head(seed, tip);
    }
    // A fork, an orphan, and a member's signature on other content.
    stranger.push_block(&block(120, Some(parent)));
    stranger.push_block(&block(121, Some(&block(121, Some(parent)))));
    let mut altered = block(ISSUER, Some(tip));
    altered["time"] = json!(2);
    stranger.push_block(&altered);

    // The blocks and HEADs of members pass, whoever brings them.
    let first = block(ISSUER, Some(tip));
    let second = block(10, Some(&first));
    stranger.push_block(&first);
    stranger.push_block(&second);
    stranger.push_head(10, &second);
    for node in [&mut hub, &mut observer] {
        node.wait("document", &json!({ "blockstamp": blockstamp(&second) }));
        assert_eq!(reported_blocks(node), [&first, &second].map(blockstamp));
    }
    let table = heads(&hub).join("\n");
    assert!(table.contains(&public_key(10)), "{table}");
    assert!(
        (100..120).all(|seed| !table.contains(&public_key(seed))),
        "{table}"
    );
}

#[test]
fn chain_of_a_stranger_is_downloaded_only_by_a_node_that_was_told_to_dial_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut blocks = test_blocks();
    blocks.push(block(ISSUER, blocks.last()));
    let genuine = blockstamp(blocks.last().unwrap());
    for seed in 100..120 {
        blocks.push(block(seed, blocks.last()));
    }
    let (forged, path) = (blocks.last().unwrap(), dir.path().join("forged"));
    write_blocks(&path, &blocks);

    let mut hub = start_with_chain(dir.path(), "hub", &[]);
    let arguments = ["--blocks", path.to_str().unwrap(), "--dial", &hub.v1()];
    let mut stranger = NodeProcess::start(dir.path(), "stranger", &arguments);
    // The hub announces its tip when it has stopped downloading.
    stranger.wait("request", &json!({ "name": "BLOCKS_CHUNK" }));
    let own = json!({ "pubkey": hub.key, "blockstamp": genuine });
    stranger.wait("head", &own);
    hub.wait("document", &json!({ "blockstamp": genuine }));
    assert!(
        heads(&hub)
            .iter()
            .all(|line| !line.contains(&blockstamp(forged)))
    );

    // Even then, the issuers do not become members.
    let mut follower = start_with_chain(dir.path(), "follower", &["--dial", &stranger.v1()]);
    follower.wait("document", &json!({ "blockstamp": blockstamp(forged) }));
    Stranger::connect(&follower, 1).push_head(119, forged);
    assert!(
        heads(&follower)
            .iter()
            .all(|line| !line.contains(&public_key(119)))
    );
}

#[test]
fn peer_that_contradicts_its_probes_gets_no_second_search() {
    let dir = tempfile::tempdir().unwrap();
    let node = NodeProcess::start(dir.path(), "node", &[]);
    let tip = extended(&[], 100, 20).pop().unwrap();
    let mut stranger = Stranger::connect(&node, 1);

    let mut downloads = 0;
    while downloads < 2 {
        stranger.serve(|request| match request["params"]["count"].as_u64() {
            None => tip.clone(),
            Some(1) => json!([tip]),
            Some(_) => {
                downloads += 1;
                json!([])
            }
        });
    }
    node.wait_for_diagnostic("it does not store block 1,");
}

#[test]
fn queue_of_a_closed_link_is_discarded_if_the_peer_does_not_read() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = start_with_chain(dir.path(), "node", &[]);
    let mut stranger = Stranger::connect(&node, 1);
    stranger.request_chain(90);

    // A ban closes the link with a close frame, which is queued behind the responses.
    for _ in 0..5 {
        stranger.send(&json!({ "body": { "heads": [] } }));
    }
    node.wait("closed", &json!({}));

    // Writing fails once the node has dropped the socket.
    let deadline = std::time::Instant::now() + EVENT_TIMEOUT;
    while stranger.socket.send(Message::text("{}")).is_ok() {
        assert!(std::time::Instant::now() < deadline, "the socket is open");
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn peers_that_do_not_read_share_one_limit_for_their_queues() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = start_with_chain(dir.path(), "node", &[]);

    // Each asks for about 26 MB, and together they stay within the limit.
    let mut strangers = [2, 3, 4, 5].map(|seed| Stranger::connect(&node, seed));
    for stranger in &mut strangers {
        stranger.request_chain(65);
        stranger.send(&json!({ "reqId": "2", "body": { "name": "CURRENT" } }));
        let key = stranger.node.key().to_string();
        node.wait("request", &json!({ "name": "CURRENT", "pubkey": key }));
    }

    // The newcomers' queues are longer, but the first stranger's is the oldest.
    let mut newcomers = [6, 7].map(|seed| Stranger::connect(&node, seed));
    for newcomer in &mut newcomers {
        newcomer.request_chain(90);
    }
    assert_eq!(node.wait("closed", &json!({}))["pubkey"], public_key(2));
    for newcomer in &mut newcomers {
        newcomer.push(json!({}));
    }
}

#[test]
fn peer_that_does_not_read_its_pongs_cannot_keep_sending_pings() {
    let dir = tempfile::tempdir().unwrap();
    let node = NodeProcess::start(dir.path(), "node", &[]);
    let mut stranger = Stranger::connect(&node, 1);
    let ping = Message::Ping(vec![0; 125].into());

    // A peer that reads gets any number of pongs.
    for _ in 0..200 {
        stranger.socket.send(ping.clone()).unwrap();
        while !stranger.socket.read().unwrap().is_pong() {}
    }

    // These are 125 MB, which is far more than the operating system buffers.
    let timeout = Some(Duration::from_secs(2));
    let stream = stranger.socket.get_ref();
    stream.set_write_timeout(timeout).unwrap();
    assert!((0..1_000_000).any(|_| stranger.socket.write(ping.clone()).is_err()));
}
