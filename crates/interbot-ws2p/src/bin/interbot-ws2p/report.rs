//! Program output: a table of HEADs, or JSON lines.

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

    /// Prints all HEADs, highest block first.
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
            "key", "block", "hash", "step", "rooms", "software"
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

/// Prints why a configured address could not be linked.
pub(crate) fn dial_failure(url: &str, reason: DisconnectReason) {
    let reason = match reason {
        DisconnectReason::ConnectionLost => "nobody answers there yet",
        DisconnectReason::Timeout => {
            "it does not shake hands: it may have no room, know another link of this key, or be of another currency"
        }
        DisconnectReason::Rejected(RejectReason::CurrencyMismatch) => {
            "it is of another currency than --currency says"
        }
        DisconnectReason::Rejected(RejectReason::OwnNode) => {
            "it is a node of this very key: each needs a --key of its own"
        }
        DisconnectReason::Rejected(RejectReason::AlreadyLinked) | DisconnectReason::Duplicate => {
            "there is another link to the same node"
        }
        DisconnectReason::AuthenticationFailed
        | DisconnectReason::Rejected(RejectReason::BadSignature) => {
            "it does not have the key that it says"
        }
        DisconnectReason::Downgrade => "it speaks no version 2 there: try --dial",
        DisconnectReason::PeerKo(KoReason::Full | KoReason::LowPriority) => "it has no room",
        DisconnectReason::PeerKo(KoReason::OtherBranch) => "its chain is another branch",
        _ => "the link was given up",
    };
    eprintln!("{url}: {reason}; it is dialled again");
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
