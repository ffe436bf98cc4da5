//! Command-line options.

use std::net::SocketAddr;

use interbot::Identity;
use interbot::crypto::RustCrypto;
use interbot_ws2p::{Document, DocumentKind, parse_pubsec};

const USAGE: &str = "\
Usage: interbot-ws2p --key FILE --currency NAME [OPTIONS]

Runs a WS2P node. At least one of --listen, --dial and --dial-v2 is required.

Options:
  --key FILE        The node's key, in Duniter's PubSec format (version 1)
  --currency NAME   The currency, such as g1 or g1-test
  --listen IP:PORT  Accept links on this address; port 0 selects a free port
  --dial URL        Maintain a version 1 link to this node; may be repeated
  --v2              Also accept version 2 links, at the path /v2
  --dial-v2 URL     Download this node's chain, then maintain a version 2 link; implies --v2
  --clear           Dial version 2 without encryption, as Dunitrust requires, and accept such links
  --blocks FILE     Load the initial chain from this file, with one JSON block per line
  --json            Print events as JSON lines instead of a table of HEADs
  -h, --help        Print this help";

pub(crate) struct Options {
    pub(crate) identity: Identity,
    pub(crate) currency: String,
    pub(crate) listen: Option<SocketAddr>,
    pub(crate) dial: Vec<String>,
    pub(crate) dial_v2: Vec<String>,
    pub(crate) enable_v2: bool,
    pub(crate) plaintext: bool,
    pub(crate) blocks: Vec<Document>,
    pub(crate) is_json: bool,
}

impl Options {
    /// Parses the arguments after the program name, and reads the files that they name.
    pub(crate) fn parse(mut args: impl Iterator<Item = String>) -> Result<Self, String> {
        let (mut key, mut currency, mut listen, mut blocks) = (None, None, None, None);
        let (mut dial, mut dial_v2) = (Vec::new(), Vec::new());
        let (mut enable_v2, mut plaintext, mut is_json) = (false, false, false);
        while let Some(arg) = args.next() {
            let mut value = || {
                args.next()
                    .ok_or_else(|| format!("{arg} requires a value\n\n{USAGE}"))
            };
            match arg.as_str() {
                "--key" => key = Some(value()?),
                "--currency" => currency = Some(value()?),
                "--listen" => {
                    let address = value()?;
                    let read = address.parse().map_err(|_| {
                        format!("--listen {address}: invalid address, expected IP:PORT")
                    });
                    listen = Some(read?);
                }
                "--dial" | "--dial-v2" => {
                    let url = value()?;
                    if !url.starts_with("ws://") && !url.starts_with("wss://") {
                        return Err(format!("{arg} {url}: URL must start with ws:// or wss://"));
                    }
                    if arg == "--dial" {
                        dial.push(url)
                    } else {
                        dial_v2.push(url)
                    }
                }
                "--v2" => enable_v2 = true,
                "--clear" => plaintext = true,
                "--blocks" => blocks = Some(value()?),
                "--json" => is_json = true,
                "--help" | "-h" => {
                    println!("{USAGE}");
                    std::process::exit(0);
                }
                _ => return Err(format!("unknown option {arg}\n\n{USAGE}")),
            }
        }
        let (Some(key), Some(currency)) = (key, currency) else {
            return Err(format!("--key and --currency are required\n\n{USAGE}"));
        };
        let text =
            std::fs::read_to_string(&key).map_err(|error| format!("--key {key}: {error}"))?;
        let identity = parse_pubsec(&text).map_err(|error| format!("--key {key}: {error}"))?;
        if listen.is_none() && dial.is_empty() && dial_v2.is_empty() {
            return Err(format!(
                "one of --listen, --dial and --dial-v2 is required\n\n{USAGE}"
            ));
        }
        let blocks = blocks.map_or_else(|| Ok(Vec::new()), |path| read_blocks(&path, &currency))?;
        let enable_v2 = enable_v2 || !dial_v2.is_empty();
        Ok(Self {
            identity,
            currency,
            listen,
            dial,
            dial_v2,
            enable_v2,
            plaintext,
            blocks,
            is_json,
        })
    }
}

fn read_blocks(path: &str, currency: &str) -> Result<Vec<Document>, String> {
    let text =
        std::fs::read_to_string(path).map_err(|error| format!("--blocks {path}: {error}"))?;
    let read = |(index, line): (usize, &str)| {
        let block = Document::from_json(DocumentKind::Block, line, currency, &RustCrypto);
        block.map_err(|error| format!("--blocks {path}, line {}: {error}", index + 1))
    };
    text.lines().enumerate().map(read).collect()
}
