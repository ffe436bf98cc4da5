//! Fuzzes the parser for signed documents of the Duniter blockchain, with signature verification
//! disabled.
//!
//! Checks that documents round-trip through JSON, and that no field can inject a line into the
//! signed text.
//!
//! An input is one ASCII digit for the kind of document, followed by a JSON object.
#![no_main]

use interbot_fuzz::crypto::AcceptAllCrypto;
use interbot_ws2p::{Document, DocumentKind};
use libfuzzer_sys::fuzz_target;

const KINDS: [DocumentKind; 6] = [
    DocumentKind::Peer,
    DocumentKind::Transaction,
    DocumentKind::Membership,
    DocumentKind::Certification,
    DocumentKind::Identity,
    DocumentKind::Block,
];

fuzz_target!(|input: &str| {
    let kind = input
        .bytes()
        .next()
        .and_then(|digit| KINDS.get(usize::from(digit.wrapping_sub(b'0'))));
    let Some((kind, json)) = kind.zip(input.get(1..)) else {
        return;
    };
    if let Ok(document) = Document::from_json(*kind, json, "g1", &AcceptAllCrypto) {
        assert_eq!(
            Document::from_json(*kind, document.json(), "g1", &AcceptAllCrypto).as_ref(),
            Ok(&document)
        );
        let text = document.signed_text();
        assert!(text.ends_with('\n') && !text.contains(|c: char| c.is_control() && c != '\n'));
        assert_eq!(
            text.matches("\nType: ").count(),
            usize::from(*kind != DocumentKind::Block)
        );
    }
});
