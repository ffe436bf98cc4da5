//! Program output: one line of text or JSON for each event.

use std::io::Write;

use interbot_os::terminal::{escape, escape_json};
use interbot_ws2p::{
    DisconnectReason, Document, DocumentKind, KoReason, Obstacle, PubKey, RejectReason, SignedHead,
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
        let fields = json!({ "address": address, "pubkey": key.to_string() });
        let text = format!(
            "listening on {address} as {key}; HEADs at http://{address}/network/ws2p/heads"
        );
        self.emit("listening", fields, Some(text));
    }

    pub(crate) fn connected(&self, key: &PubKey, is_dialled: bool) {
        let (role, direction) = if is_dialled {
            ("client", "outbound")
        } else {
            ("server", "inbound")
        };
        let text = format!("{:.8} connected ({direction})", key.to_string());
        self.emit(
            "connected",
            json!({ "pubkey": key.to_string(), "role": role }),
            Some(text),
        );
    }

    pub(crate) fn closed(&self, key: &PubKey) {
        let text = format!("{:.8} disconnected", key.to_string());
        self.emit("closed", json!({ "pubkey": key.to_string() }), Some(text));
    }

    pub(crate) fn request(&self, key: &PubKey, name: &str) {
        self.emit(
            "request",
            json!({ "pubkey": key.to_string(), "name": name }),
            None,
        );
    }

    /// Reports a document. As text, blocks are left to the HEADs, because they arrive by the
    /// thousand.
    pub(crate) fn document(&self, document: &Document) {
        let kind = document.kind().name();
        let issuer = document.issuer().to_string();
        let mut fields = json!({ "type": kind, "issuer": issuer });
        let is_block = document.kind() == DocumentKind::Block;
        if is_block {
            fields["blockstamp"] = document.stamp().to_string().into();
        }
        let text = format!("{issuer:.8} issued a document: {}", kind.to_lowercase());
        self.emit("document", fields, (!is_block).then_some(text));
    }

    pub(crate) fn head(&self, head: &SignedHead) {
        let line = head.line();
        let step = head.step();
        let fields =
            json!({ "pubkey": line.pubkey, "blockstamp": line.stamp.to_string(), "step": step });

        let [software, version] = line.software;
        let step = step.map_or_else(String::new, |step| format!(", step {step}"));
        let text = format!(
            "{:.8} is at block {:?} ({software} {version}{step})",
            line.pubkey, line.stamp
        );
        self.emit("head", fields, Some(text));
    }

    /// Prints an event as JSON, or its text if it has one.
    fn emit(&self, event: &str, mut fields: Value, text: Option<String>) {
        if self.is_json {
            fields["event"] = event.into();
            print(&format!("{}\n", escape_json(&fields.to_string())));
        } else if let Some(text) = text {
            print(&format!("{}\n", escape(&text)));
        }
    }
}

/// Warns that the chain of the peer `key` cannot be used, and says what to do.
pub(crate) fn obstacle(key: &PubKey, obstacle: Obstacle, has_sources: bool) {
    let advice = match obstacle {
        Obstacle::Missing(_) => {
            "; dial a peer that does, or restart with an empty chain or with later blocks in \
             --blocks"
        }
        // The peer may be a source that has not been reached at its address yet.
        Obstacle::Untrusted(_) if has_sources => {
            "; waiting for it from the addresses that you have named; to accept it on any link, \
             name the members with --members"
        }
        Obstacle::Untrusted(_) => {
            "; name the members with --members, or trust the peer with --dial"
        }
        _ => "",
    };
    let key = key.to_string();
    eprintln!("warning: cannot get the chain from {key:.8}: {obstacle}{advice}");
}

/// Describes why a dialled link was closed before its handshake was complete.
pub(crate) fn describe_failure(reason: DisconnectReason) -> &'static str {
    match reason {
        DisconnectReason::ConnectionLost => "connection failed",
        DisconnectReason::Timeout => {
            "handshake timed out (the peer may be full, be linked to this key, or use another \
             currency)"
        }
        DisconnectReason::Rejected(RejectReason::CurrencyMismatch) => {
            "the peer's currency differs from --currency"
        }
        DisconnectReason::Rejected(RejectReason::OwnNode) => {
            "the address leads to this node itself, or to another with the same --key"
        }
        DisconnectReason::Rejected(RejectReason::AlreadyLinked) | DisconnectReason::Duplicate => {
            "the peer is already linked"
        }
        DisconnectReason::AuthenticationFailed
        | DisconnectReason::Rejected(RejectReason::BadSignature) => {
            "the peer failed authentication"
        }
        DisconnectReason::Rejected(RejectReason::NotPreferred) => {
            "the peer's key is not privileged"
        }
        DisconnectReason::Downgrade => "the peer does not support version 2 here (try --dial)",
        DisconnectReason::PeerKo(KoReason::Full | KoReason::LowPriority) => {
            "the peer has no free slot"
        }
        DisconnectReason::PeerKo(KoReason::OtherBranch) => "the peer's chain is on another branch",
        _ => "the link was closed during the handshake",
    }
}

/// Writes to standard output, and exits with an error if that fails.
fn print(text: &str) {
    let mut out = std::io::stdout().lock();
    if let Err(error) = out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        // Standard error may have failed too.
        let _ = writeln!(std::io::stderr(), "error: cannot print: {error}");
        std::process::exit(1);
    }
}
