//! The pool of identities that are waiting to join Duniter's web of trust, with their
//! certifications and membership requests.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde_json::{Value, json};

use crate::{Document, DocumentKind};

/// Maximum number of pending web-of-trust documents kept of each type (identities, certifications
/// and membership requests). The oldest is evicted first.
const MAX_DOCUMENTS_PER_KIND: usize = 1_000;

/// A pending Duniter document.
struct Entry {
    hash: [u8; 32],
    /// The key, blockstamp and user name of the identity that the document is, or refers to.
    identity: String,
    /// The form in which the document is served to peers.
    json: Value,
}

type Documents = VecDeque<Entry>;

#[derive(Default)]
pub(super) struct Pool {
    identities: Documents,
    certifications: Documents,
    memberships: Documents,
}

impl Pool {
    /// Adds a pending web-of-trust document (an identity, certification or membership request) to
    /// the pool, and ignores other types. Returns `false` only if the document was already in the
    /// pool.
    pub(super) fn insert(&mut self, document: &Document) -> bool {
        let fields: Value = serde_json::from_str(document.json()).unwrap_or_default();
        // Duniter accepts several names for each field.
        let any = |names: &[&str]| {
            let found = names.iter().find_map(|name| fields[*name].as_str());
            found.unwrap_or_default()
        };
        let issuer = document.issuer().to_string();
        let stamp = document.stamp().to_string();
        let sig = any(&["sig", "signature"]);

        let (documents, identity, json) = match document.kind() {
            DocumentKind::Identity => {
                let identity = format!("{issuer}:{stamp}:{}", fields["uid"]);
                let meta = json!({ "timestamp": stamp });
                let entry = json!({
                    "pubkey": issuer,
                    "uid": fields["uid"],
                    "sig": sig,
                    "meta": meta,
                    "revocation_sig": fields["revocation_sig"],
                    "revoked": false,
                    "revoked_on": null,
                    "expired": false,
                    "outdistanced": false,
                    "isSentry": false,
                    "wasMember": false,
                    "certifications": [],
                    "membershipPendingExpiresIn": 0,
                    "membershipExpiresIn": 0,
                });
                (&mut self.identities, identity, entry)
            }
            DocumentKind::Certification => {
                let to = any(&["idty_issuer", "to"]);
                let identity = format!("{to}:{}:{}", any(&["idty_buid"]), fields["idty_uid"]);
                let entry = json!({ "from": issuer, "to": to, "blockstamp": stamp, "sig": sig });
                (&mut self.certifications, identity, entry)
            }
            DocumentKind::Membership => {
                let direction = any(&["type", "membership"]);
                let certts = any(&["certts"]);
                let identity = format!("{issuer}:{certts}:{}", fields["userid"]);
                let entry = json!({
                    "membership": direction,
                    "type": direction,
                    "issuer": issuer,
                    "userid": fields["userid"],
                    "certts": certts,
                    "blockstamp": stamp,
                    "sig": sig,
                });
                (&mut self.memberships, identity, entry)
            }
            _ => return true,
        };

        let hash = *document.hash();
        let is_new = documents.iter().all(|entry| entry.hash != hash);
        if is_new {
            documents.push_back(Entry {
                hash,
                identity,
                json,
            });
            if documents.len() > MAX_DOCUMENTS_PER_KIND {
                documents.pop_front();
            }
        }
        is_new
    }

    /// Returns the JSON response that lists the pending web-of-trust identities with at least
    /// `min_cert` certifications.
    ///
    /// No document appears twice, so the response is no larger than the pool (WS-13).
    pub(super) fn to_json(&self, min_cert: u64) -> String {
        let mut certifications = by_identity(&self.certifications);
        let mut memberships = by_identity(&self.memberships);

        let mut identities = Vec::new();
        for entry in &self.identities {
            let certifications = certifications.remove(&*entry.identity).unwrap_or_default();
            if (certifications.len() as u64) < min_cert {
                continue;
            }
            let memberships = memberships.remove(&*entry.identity).unwrap_or_default();

            let mut identity = entry.json.clone();
            identity["pendingCerts"] = json!(certifications);
            identity["pendingMemberships"] = json!(memberships);
            identities.push(identity);
        }
        format!(r#"{{"identities":{}}}"#, Value::Array(identities))
    }
}

/// Groups documents by the identity that they refer to.
fn by_identity(documents: &Documents) -> BTreeMap<&str, Vec<&Value>> {
    let mut groups = BTreeMap::<&str, Vec<&Value>>::new();
    for entry in documents {
        groups.entry(&entry.identity).or_default().push(&entry.json);
    }
    groups
}
