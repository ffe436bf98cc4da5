//! The pool of identities that are waiting to join Duniter's web of trust, with their
//! certifications and membership requests.

use alloc::collections::VecDeque;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde_json::{Value, json};

use crate::{Document, DocumentKind};

/// Maximum number of pending web-of-trust documents kept of each type (identities, certifications
/// and membership requests). The oldest is evicted first.
const MAX_DOCUMENTS_PER_KIND: usize = 1_000;

/// Pending Duniter documents of one type, each as its hash and the JSON with which it is served to
/// peers.
type Documents = VecDeque<([u8; 32], Value)>;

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
            names
                .iter()
                .find_map(|name| fields.get(*name))
                .cloned()
                .unwrap_or_default()
        };
        let issuer = document.issuer().to_string();
        let stamp = document.stamp().to_string();
        let sig = any(&["sig", "signature"]);

        let (documents, entry) = match document.kind() {
            DocumentKind::Identity => {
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
                (&mut self.identities, entry)
            }
            DocumentKind::Certification => {
                let to = any(&["idty_issuer", "to"]);
                (
                    &mut self.certifications,
                    json!({ "from": issuer, "to": to, "blockstamp": stamp, "sig": sig }),
                )
            }
            DocumentKind::Membership => {
                let direction = any(&["type", "membership"]);
                let certts = any(&["certts"]);
                let entry = json!({
                    "membership": direction,
                    "type": direction,
                    "issuer": issuer,
                    "userid": fields["userid"],
                    "certts": certts,
                    "blockstamp": stamp,
                    "sig": sig,
                });
                (&mut self.memberships, entry)
            }
            _ => return true,
        };

        let is_new = documents.iter().all(|(hash, _)| hash != document.hash());
        if is_new {
            documents.push_back((*document.hash(), entry));
            if documents.len() > MAX_DOCUMENTS_PER_KIND {
                documents.pop_front();
            }
        }
        is_new
    }

    /// Returns the JSON response that lists the pending web-of-trust identities with at least
    /// `min_cert` certifications.
    pub(super) fn to_json(&self, min_cert: u64) -> String {
        let matching = |documents: &Documents, field: &str, key: &Value| -> Vec<Value> {
            documents
                .iter()
                .filter(|(_, entry)| entry[field] == *key)
                .map(|(_, entry)| entry.clone())
                .collect()
        };

        let identities = self.identities.iter().filter_map(|(_, identity)| {
            let key = &identity["pubkey"];
            let certifications = matching(&self.certifications, "to", key);
            if (certifications.len() as u64) < min_cert {
                return None;
            }
            let mut identity = identity.clone();
            identity["pendingCerts"] = certifications.into();
            identity["pendingMemberships"] = matching(&self.memberships, "issuer", key).into();
            Some(identity)
        });
        json!({ "identities": identities.collect::<Vec<_>>() }).to_string()
    }
}
