//! End-to-end tests with real node processes.

mod options;
mod partial_chains;
mod peer_file;
mod strangers;

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use interbot::Identity;
use interbot::crypto::{CryptoProvider, RustCrypto};
use interbot_ws2p::PubKey;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// How long the test waits for a node process to print an event. It is generous, to allow for a
/// loaded computer.
const EVENT_TIMEOUT: Duration = Duration::from_secs(120);
/// The length of the test blockchain: two complete download chunks of 250 blocks, and a partial
/// one.
const BLOCKS: u64 = 520;
/// The seed byte of the key that has issued the test blockchain.
const ISSUER: u8 = 9;

/// A running node, which is killed on drop.
struct NodeProcess {
    child: Child,
    lines: Receiver<Value>,
    diagnostics: Receiver<String>,
    events: Vec<Value>,
    address: String,
    key: String,
}

impl NodeProcess {
    /// Starts a node with the key file `name`, which it creates on its first start.
    fn start(dir: &Path, name: &str, extra_args: &[&str]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_interbot-ws2p"));
        command
            .args([
                "--currency",
                "g1",
                "--json",
                "--listen",
                "127.0.0.1:0",
                "--key",
            ])
            .arg(dir.join(name))
            .args(extra_args);
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("failed to start the node");
        let output = child.stdout.take().expect("stdout is piped");
        let (to, lines) = channel();
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                let _ = to.send(serde_json::from_str(&line).expect("each line is JSON"));
            }
        });

        let errors = child.stderr.take().expect("stderr is piped");
        let (to, diagnostics) = channel();
        std::thread::spawn(move || {
            for line in BufReader::new(errors).lines().map_while(Result::ok) {
                eprintln!("{line}");
                let _ = to.send(line);
            }
        });

        let mut node = Self {
            child,
            lines,
            diagnostics,
            events: Vec::new(),
            address: String::new(),
            key: String::new(),
        };
        let listening = node.wait("listening", &json!({}));
        [node.address, node.key] = ["address", "pubkey"].map(|field| {
            listening[field]
                .as_str()
                .expect("the field is a string")
                .into()
        });
        node
    }

    /// Waits until the node has printed `event` with these fields.
    fn wait(&mut self, event: &str, fields: &Value) -> Value {
        let fields = fields.as_object().expect("`fields` is an object");
        let matches = |line: &&Value| {
            line["event"] == event && fields.iter().all(|(name, value)| line[name] == *value)
        };
        loop {
            if let Some(line) = self.events.iter().find(matches) {
                return line.clone();
            }
            let line = self.lines.recv_timeout(EVENT_TIMEOUT);
            self.events.push(
                line.unwrap_or_else(|_| panic!("timed out waiting for `{event}` with {fields:?}")),
            );
        }
    }

    /// Waits until the node prints a line with `text` on standard error.
    fn wait_for_diagnostic(&self, text: &str) {
        let mut lines = std::iter::from_fn(|| self.diagnostics.recv_timeout(EVENT_TIMEOUT).ok());
        assert!(
            lines.any(|line| line.contains(text)),
            "no line has `{text}`"
        );
    }

    fn v1(&self) -> String {
        format!("ws://{}", self.address)
    }

    fn v2(&self) -> String {
        format!("ws://{}/v2", self.address)
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn public_key(seed: u8) -> String {
    PubKey::from_identity(&Identity::from_seed([seed; 32])).to_string()
}

/// Returns the child of `parent`, or a genesis block, signed by the key with this seed byte.
fn block(seed: u8, parent: Option<&Value>) -> Value {
    let hex = |text: &str| {
        Sha256::digest(text)
            .iter()
            .map(|byte| format!("{byte:02X}"))
            .collect::<String>()
    };
    let issuer = public_key(seed);
    let number = parent.map_or(0, |parent| {
        parent["number"].as_u64().expect("it is a number") + 1
    });
    let [previous, previous_issuer] = ["hash", "issuer"].map(|field| {
        parent
            .and_then(|parent| parent[field].as_str())
            .unwrap_or_default()
    });
    let before = if number == 0 {
        String::new()
    } else {
        format!("PreviousHash: {previous}\nPreviousIssuer: {previous_issuer}\n")
    };
    let inner = hex(&format!(
        "Version: 10\nType: Block\nCurrency: g1\nNumber: {number}\nPoWMin: 1\nTime: 1\n\
         MedianTime: 1\nUnitBase: 0\nIssuer: {issuer}\nIssuersFrame: 1\nIssuersFrameVar: 0\n\
         DifferentIssuersCount: 1\n{before}MembersCount: 1\nIdentities:\nJoiners:\nActives:\n\
         Leavers:\nRevoked:\nExcluded:\nCertifications:\nTransactions:\n"
    ));
    let text = format!("InnerHash: {inner}\nNonce: 1\n");
    let signature = STANDARD.encode(RustCrypto.signer(&[seed; 32]).sign(text.as_bytes()));
    let hash = hex(&format!("{text}{signature}\n"));
    json!({
        "number": number, "hash": hash, "issuer": issuer, "inner_hash": inner, "nonce": 1,
        "signature": signature, "previousHash": previous,
        "previousIssuer": previous_issuer, "version": 10,
        "currency": "g1", "powMin": 1, "time": 1, "medianTime": 1, "dividend": null,
        "unitbase": 0, "issuersFrame": 1, "issuersFrameVar": 0, "issuersCount": 1,
        "parameters": "", "membersCount": 1, "identities": [], "joiners": [], "actives": [],
        "leavers": [], "revoked": [], "excluded": [], "certifications": [], "transactions": [],
    })
}

fn blockstamp(block: &Value) -> String {
    let hash = block["hash"].as_str().expect("the hash is a string");
    format!("{}-{hash}", block["number"])
}

fn test_blocks() -> Vec<Value> {
    extended(&[], ISSUER, BLOCKS)
}

/// Returns `blocks`, followed by `count` new ones of the key with this seed byte.
fn extended(blocks: &[Value], seed: u8, count: u64) -> Vec<Value> {
    let mut blocks = blocks.to_vec();
    for _ in 0..count {
        blocks.push(block(seed, blocks.last()));
    }
    blocks
}

fn write_blocks(path: &Path, blocks: &[Value]) {
    let lines: Vec<_> = blocks.iter().map(Value::to_string).collect();
    std::fs::write(path, lines.join("\n")).expect("failed to write the chain");
}

/// Writes the test blockchain to a file. Returns the path, and the last blockstamp.
fn chain(dir: &Path) -> (PathBuf, String) {
    let (path, blocks) = (dir.join("blocks"), test_blocks());
    write_blocks(&path, &blocks);
    (path, blockstamp(&blocks[blocks.len() - 1]))
}

/// Runs the program with a closed standard output, and asserts that it fails because of `cause`.
fn assert_fails(arguments: &str, cause: &str) {
    let dir = tempfile::tempdir().expect("the directory can be created");
    let (_, closed_pipe) = std::io::pipe().expect("the pipe can be created");
    let output = Command::new(env!("CARGO_BIN_EXE_interbot-ws2p"))
        .args(["--currency", "g1"])
        .args(arguments.split(' '))
        .current_dir(&dir)
        .stdout(closed_pipe)
        .output()
        .expect("the program starts");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains(cause), "{error}");
}

#[test]
#[cfg(unix)]
fn node_starts_after_a_kill_while_it_created_its_key() {
    let dir = tempfile::tempdir().unwrap();
    // The limit on file sizes kills the process at its first write.
    let killed = Command::new("sh")
        .args(["-c", r#"ulimit -c 0; ulimit -f 0; exec "$0" "$@""#])
        .arg(env!("CARGO_BIN_EXE_interbot-ws2p"))
        .args(["--currency", "g1", "--key", "key"])
        .args(["--listen", "127.0.0.1:0"])
        .current_dir(&dir)
        .output();
    assert!(!killed.unwrap().status.success());

    NodeProcess::start(dir.path(), "key", &[]);
}

#[test]
fn chain_syncs_between_v2_processes_and_reaches_v1_node() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let (blocks, last) = chain(dir);
    let newest = json!({ "type": "BLOCK", "blockstamp": last });
    let has_head = |key: &str| json!({ "pubkey": key, "blockstamp": last });

    // The first two nodes use a plaintext link.
    let mut first = NodeProcess::start(
        dir,
        "cat",
        &[
            "--v2",
            "--clear",
            "--blocks",
            blocks.to_str().expect("the path is UTF-8"),
        ],
    );
    let mut second = NodeProcess::start(dir, "tac", &["--v2", "--clear", "--dial-v2", &first.v2()]);
    second.wait("document", &newest);
    first.wait("request", &json!({ "name": "CHUNK_BY_HASH" }));
    // After the download they stay linked and exchange HEADs.
    first.wait("head", &has_head(&second.key));
    second.wait("head", &has_head(&first.key));

    // A version 1 node joins through the second node.
    let mut old = NodeProcess::start(dir, "toc", &["--dial", &second.v1()]);
    old.wait("document", &newest);
    second.wait("head", &has_head(&old.key));

    // The first node restarts without its chain, and downloads it from the second over PKSTL.
    drop(first);
    let mut again = NodeProcess::start(dir, "cat", &["--v2", "--dial-v2", &second.v2()]);
    again.wait("document", &newest);
    again.wait("head", &has_head(&second.key));
}
