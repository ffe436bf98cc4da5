//! Fuzzes the decoders of the membership ledger, and checks that they accept only canonical
//! encodings.
//!
//! The first byte of an input selects the type, and the rest is its encoding.
#![no_main]

use bytes::{Bytes, BytesMut};
use interbot::crypto::RustCrypto;
use interbot::protocol::join::Token;
use interbot::protocol::ledger::{
    Application, Ask, Certificate, HeaderId, Height, LedgerMessage, Listing, Place, Proof, Rules,
    Statement,
};
use interbot::{CommunityId, Genesis, Identity, Invitation, UnixMillis};
use libfuzzer_sys::fuzz_target;

/// Checks that invitations to join a community round-trip through their text form.
///
/// The parser is lenient, so the text need not be canonical. The fuzzer cannot guess the checksum,
/// so this also builds an invitation that has the lines of `text` as its addresses.
fn check_invitation(text: &str) {
    let inviter = Identity::from_seed([1; 32]).id();
    let (community, token) = (CommunityId::from_name("fuzz"), Token::from_bytes([2; 16]));
    let checkpoint = Place {
        height: Height(0),
        header: HeaderId(*community.as_bytes()),
    };
    let built = Invitation::new(
        community,
        inviter,
        &text.lines().collect::<Vec<_>>(),
        token,
        UnixMillis(0),
        checkpoint,
    );
    for invitation in [built.ok(), text.parse().ok()].into_iter().flatten() {
        let line = invitation.to_string();
        assert!(line.len() < 400);
        assert_eq!(
            line.parse(),
            Ok(invitation),
            "invitation does not round-trip"
        );
    }
}

fuzz_target!(|data: &[u8]| {
    let Some((kind, bytes)) = data.split_first() else {
        return;
    };
    let community = CommunityId::from_name("fuzz");
    let shared = Bytes::copy_from_slice(bytes);
    let reencoded = match kind % 10 {
        0 => Statement::read(&community, shared).ok().map(|statement| {
            let _ = statement.verify(&community, &RustCrypto);
            statement.bytes().to_vec()
        }),
        1 => Certificate::from_bytes(bytes)
            .ok()
            .map(|certificate| certificate.to_bytes()),
        2 => Ask::from_bytes(bytes).ok().map(|ask| ask.to_bytes()),
        3 => Genesis::from_bytes(bytes, &RustCrypto)
            .ok()
            .map(|genesis| genesis.to_bytes()),
        4 => Application::from_bytes(bytes)
            .ok()
            .map(|application| application.to_bytes()),
        5 => Rules::from_bytes(bytes)
            .ok()
            .map(|rules| rules.to_bytes().to_vec()),
        6 => Listing::from_bytes(bytes)
            .ok()
            .map(|listing| listing.to_bytes()),
        7 => {
            if let Ok(text) = core::str::from_utf8(bytes) {
                check_invitation(text);
            }
            return;
        }
        8 => LedgerMessage::decode(&shared).ok().map(|message| {
            assert!(
                interbot::wire::MessageKind::of(bytes) == Some(interbot::wire::MessageKind::Ledger)
            );
            let mut reencoded = BytesMut::new();
            message.encode(&mut reencoded);
            reencoded.to_vec()
        }),
        _ => Proof::from_bytes(&shared)
            .ok()
            .map(|proof| proof.to_bytes()),
    };
    if let Some(reencoded) = reencoded {
        assert_eq!(reencoded, bytes, "non-canonical encoding was accepted");
    }
});
