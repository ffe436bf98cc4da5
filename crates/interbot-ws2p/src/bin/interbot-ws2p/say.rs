//! What people and programs read: a table of HEADs, or lines of JSON.

use std::io::Write;

use interbot_ws2p::{
    Document, DocumentKind, KoReason, LinkEnd, PubKey, Rejection, SignedHead, Ws2p,
};
use serde_json::{Value, json};

pub(crate) struct Voice {
    is_json: bool,
}

impl Voice {
    pub(crate) const fn new(is_json: bool) -> Self {
        Self { is_json }
    }

    pub(crate) fn listening(&self, address: &str, key: &PubKey) {
        self.say(
            "listening",
            [
                ("address", json!(address)),
                ("pubkey", json!(key.to_string())),
            ],
        );
    }

    pub(crate) fn connected(&self, key: &PubKey, is_dialled: bool) {
        let role = if is_dialled { "client" } else { "server" };
        self.say(
            "connected",
            [("pubkey", json!(key.to_string())), ("role", json!(role))],
        );
    }

    pub(crate) fn closed(&self, key: &PubKey) {
        self.say("closed", [("pubkey", json!(key.to_string()))]);
    }

    pub(crate) fn request(&self, key: &PubKey, name: &str) {
        self.say(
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
        self.say("document", fields);
    }

    pub(crate) fn head(&self, head: &SignedHead, node: &Ws2p) {
        let line = head.line();
        if self.is_json {
            let stamp = json!(line.stamp.to_string());
            self.say(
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

    fn say(&self, event: &str, fields: impl IntoIterator<Item = (&'static str, Value)>) {
        let fields = fields.into_iter();
        if self.is_json {
            let fields: String = fields
                .map(|(name, value)| format!(",\"{name}\":{value}"))
                .collect();
            print(&format!("{{\"event\":\"{event}\"{fields}}}\n"));
        } else {
            let words: String = fields
                .map(|(_, value)| format!(" {}", value.as_str().unwrap_or("-")))
                .collect();
            eprintln!("{event}{words}");
        }
    }

    /// All HEADs, those with the newest blocks first.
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
            let (hash, rooms) = (
                format!("{:?}", line.stamp),
                line.free
                    .map_or_else(String::new, |[a, b]| format!("{a}/{b}")),
            );
            let hash = hash.split_once('-').map_or("", |(_, hash)| hash);
            let step = head
                .step()
                .map_or_else(|| "-".into(), |step| step.to_string());
            let [name, version] = line.software;
            table += &format!(
                "{:.8} {:>9} {hash:<9} {step:>4}  {rooms:<9} {name} {version}\n",
                line.pubkey, line.stamp.number
            );
        }
        print(&table);
    }
}

/// Tells the owner why an address is not reached; it is dialled again all the same.
pub(crate) fn unreached(url: &str, why: LinkEnd) {
    let why = match why {
        LinkEnd::Gone => "nobody answers there yet",
        LinkEnd::Timeout => {
            "it does not shake hands: it may have no room, know another link of this key, or be of another currency"
        }
        LinkEnd::Refused(Rejection::OtherCurrency) => {
            "it is of another currency than --currency says"
        }
        LinkEnd::Refused(Rejection::OwnNode) => {
            "it is a node of this very key: each needs a --key of its own"
        }
        LinkEnd::Refused(Rejection::AlreadyLinked) | LinkEnd::Duplicate => {
            "there is another link to the same node"
        }
        LinkEnd::Forged | LinkEnd::Refused(Rejection::BadSignature) => {
            "it does not have the key that it says"
        }
        LinkEnd::Downgrade => "it speaks no version 2 there: try --dial",
        LinkEnd::Told(KoReason::Full | KoReason::LowPriority) => "it has no room",
        LinkEnd::Told(KoReason::OtherBranch) => "its chain is another branch",
        _ => "the link was given up",
    };
    eprintln!("{url}: {why}; it is dialled again");
}

/// Whoever reads may be gone: then there is nobody to tell.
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
