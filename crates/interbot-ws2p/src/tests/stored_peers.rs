//! The limits of the peer table that outlives a restart (WS-10, WS-12).

use super::*;

fn peer_document(seed: u8, number: u64, endpoints: usize) -> Document {
    let peer = ScriptedPeer::new(&seed.to_string());
    let lines = vec![String::from("WS2P 0000000a example.org 20900"); endpoints];
    Document::sign_peer("g1", peer.key(), &*peer.signer, stamp(number), &lines)
}

#[test]
fn oversized_peer_document_is_not_stored() {
    let mut node = new_node("cat", config(1));
    assert!(!node.insert_peer_document(&peer_document(1, 1, 500)));
    assert!(node.insert_peer_document(&peer_document(1, 1, 400)));
}

#[test]
fn expired_document_of_a_member_is_dialled_and_survives_a_flood() {
    let member = peer_document(0, 2, 1);
    let mut node = new_node("cat", config(1));
    node.set_members(secs(0), [member.issuer()].into());
    node.set_current(secs(0), stamp(1_000));
    for document in [&member, &peer_document(0, 1, 1)] {
        node.add_stored_peer(secs(0), document.json()).unwrap();
    }
    node.handle_timeout(secs(0));
    assert!(matches!(actions(&mut node)[..], [Ws2pAction::Dial { .. }]));

    for seed in 1..=150 {
        node.insert_peer_document(&peer_document(seed, 1_000, 1));
    }
    assert_eq!(node.stored_peers().count(), 101);
    assert!(node.stored_peers().any(|line| line == member.json()));
}

#[test]
fn only_documents_that_lead_to_another_node_are_saved() {
    for (node_id, endpoints, expected) in [(0xa, 1, 0), (0xb, 1, 1), (0xb, 0, 0)] {
        let mut node = new_node("1", config(node_id));
        assert!(node.insert_peer_document(&peer_document(1, 1, endpoints)));
        assert_eq!(node.stored_peers().count(), expected);
    }
}

#[test]
fn batch_of_silent_peers_does_not_end_the_dial_round() {
    let mut node = new_node("cat", config(1));
    for seed in 1..=6 {
        let document = peer_document(seed, 1, 1);
        node.add_stored_peer(secs(0), document.json()).unwrap();
    }

    // Each socket opens after a second, and then stays silent.
    let mut dials = 0;
    for second in 0..60 {
        node.handle_timeout(secs(second));
        for action in actions(&mut node) {
            if let Ws2pAction::Dial { link, .. } = action {
                node.handle_dialled(secs(second + 1), link);
                dials += 1;
            }
        }
    }
    assert_eq!(dials, 6);
}

#[test]
fn padded_copy_does_not_suppress_a_peer_document() {
    let mut node = new_node("cat", config(1));
    let link = ScriptedPeer::new("2").handshake(&mut node, secs(0), "CONNECT");
    let genuine: Value = serde_json::from_str(peer_document(1, 1, 460).json()).unwrap();
    let mut padded = genuine.clone();
    padded["status"] = "x".repeat(500).into();

    for (document, expected) in [(padded, 0), (genuine, 1)] {
        let push = crate::frame::push("PEER", "peer", &document.to_string());
        node.handle_text(secs(0), link, &push);
        assert_eq!(node.stored_peers().count(), expected);
    }
}

#[test]
fn member_is_dialled_before_strangers() {
    let member = peer_document(0, 1, 1).issuer();
    let mut node = new_node("cat", config(1));
    node.set_members(secs(0), [member].into());
    for seed in 0..50 {
        let document = peer_document(seed, 1, 1);
        node.add_stored_peer(secs(0), document.json()).unwrap();
    }
    node.handle_timeout(secs(0));
    assert_eq!(node.links[&LinkId(0)].claimed_key(), Some(member));
}
