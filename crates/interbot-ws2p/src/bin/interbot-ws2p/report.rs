//! Program output: a table of each node's announced chain tip, or JSON lines.

use std::io::Write;

use interbot_ws2p::{
    DisconnectReason, Document, DocumentKind, KoReason, PubKey, RejectReason, SignedHead, Ws2p,
};
use serde_json::{Value, json};

pub(crate) struct Reporter {
    is_json: bool,
}

impl Reporter {
    pub(crate) const fn new(is_json: bool) -> Self {
        Self { is_json }
    }

    pub(crate) fn listening(&self, address: &str, key: &PubKey) {
        self.emit(
            "listening",
            [
                ("address", json!(address)),
                ("pubkey", json!(key.to_string())),
            ],
        );
    }

    pub(crate) fn connected(&self, key: &PubKey, is_dialled: bool) {
        let role = if is_dialled { "client" } else { "server" };
        self.emit(
            "connected",
            [("pubkey", json!(key.to_string())), ("role", json!(role))],
        );
    }

    pub(crate) fn closed(&self, key: &PubKey) {
        self.emit("closed", [("pubkey", json!(key.to_string()))]);
    }

    pub(crate) fn request(&self, key: &PubKey, name: &str) {
        self.emit(
            "request",
            [("pubkey", json!(key.to_string())), ("name", json!(name))],
        );
    }

    pub(crate) fn document(&self, document: &Document) {
        let mut fields = vec![
            ("type", json!(document.kind().name())),
            ("issuer", json!(document.issuer().to_string())),
        ];
        if document.kind() == DocumentKind::Block {
            fields.push(("blockstamp", json!(document.stamp().to_string())));
        }
        self.emit("document", fields);
    }

    pub(crate) fn head(&self, head: &SignedHead, node: &Ws2p) {
        let line = head.line();
        if self.is_json {
            let stamp = json!(line.stamp.to_string());
            self.emit(
                "head",
                [
                    ("pubkey", json!(line.pubkey)),
                    ("blockstamp", stamp),
                    ("step", json!(head.step())),
                ],
            );
        } else {
            self.table(node);
        }
    }

    fn emit(&self, event: &str, fields: impl IntoIterator<Item = (&'static str, Value)>) {
        let fields = fields.into_iter();
        if self.is_json {
            let fields: String = fields
                .map(|(name, value)| format!(",\"{name}\":{value}"))
                .collect();
            print(&format!("{{\"event\":\"{event}\"{fields}}}\n"));
        } else {
            let values: String = fields
                .map(|(_, value)| format!(" {}", value.as_str().unwrap_or("-")))
                .collect();
            eprintln!("{event}{values}");
        }
    }

    /// Prints the chain tip that each known node announced, highest block first.
    fn table(&self, node: &Ws2p) {
        let mut heads: Vec<&SignedHead> = node.heads().collect();
        heads.sort_by_key(|head| {
            (
                std::cmp::Reverse(head.line().stamp.number),
                head.line().pubkey.to_owned(),
            )
        });
        let mut table = format!(
            "\n{:<9} {:>9} {:<9} {:>4}  {:<9} {}\n",
            "key", "block", "hash", "step", "slots", "software"
        );
        for head in heads {
            let line = head.line();
            let (hash, slots) = (
                format!("{:?}", line.stamp),
                line.free_slots
                    .map_or_else(String::new, |[a, b]| format!("{a}/{b}")),
            );
            let hash = hash.split_once('-').map_or("", |(_, hash)| hash);
            let step = head
                .step()
                .map_or_else(|| "-".into(), |step| step.to_string());
            let [name, version] = line.software;
            table += &format!(
                "{:.8} {:>9} {hash:<9} {step:>4}  {slots:<9} {name} {version}\n",
                line.pubkey, line.stamp.number
            );
        }
        print(&table);
    }
}

/// Prints why the connection to a configured peer address failed.
pub(crate) fn dial_failure(url: &str, reason: DisconnectReason) {
    let reason = match reason {
        DisconnectReason::ConnectionLost => "connection failed",
        DisconnectReason::Timeout => {
            "handshake timed out (the peer may be full, be linked to this key, or use another \
             currency)"
        }
        DisconnectReason::Rejected(RejectReason::CurrencyMismatch) => {
            "the peer's currency differs from --currency"
        }
        DisconnectReason::Rejected(RejectReason::OwnNode) => {
            "the peer has the same key, but each node needs its own --key"
        }
        DisconnectReason::Rejected(RejectReason::AlreadyLinked) | DisconnectReason::Duplicate => {
            "the peer is already linked"
        }
        DisconnectReason::AuthenticationFailed
        | DisconnectReason::Rejected(RejectReason::BadSignature) => {
            "the peer failed authentication"
        }
        DisconnectReason::Downgrade => "the peer does not support version 2 here (try --dial)",
        DisconnectReason::PeerKo(KoReason::Full | KoReason::LowPriority) => {
            "the peer has no free slot"
        }
        DisconnectReason::PeerKo(KoReason::OtherBranch) => "the peer's chain is on another branch",
        _ => "the link was closed during the handshake",
    };
    eprintln!("{url}: {reason}; retrying");
}

/// Writes to standard output, and exits if that is closed.
fn print(text: &str) {
    let mut out = std::io::stdout().lock();
    if out
        .write_all(text.as_bytes())
        .and_then(|()| out.flush())
        .is_err()
    {
        std::process::exit(0);
    }
}
