//! A stranger fills a node's tables of HEADs, peers and pending documents with the largest valid
//! entries. The node stays within the bounds of section 5.1 of the specification, and its peers
//! accept all that it sends.
//!
//! The tables of each link, the hashes of invalid documents, and the banned and sync keys are not
//! filled. Their entries are small and of a fixed size, and no response lists them.

use allocation_counter::measure;

use super::*;
use crate::v2::{EndpointV2, Payload};

const MIB: u64 = 1 << 20;
/// The bound on what strangers can make a node keep.
const MAX_RETAINED: u64 = 128 * MIB;
/// The bound on what one frame can make a node allocate in addition.
const MAX_TRANSIENT: u64 = 320 * MIB;

const HUB: usize = 0;
const V1_PEER: usize = 1;
const V2_PEER: usize = 2;
const CBOR_PEER: usize = 3;
const PEERS: [usize; 3] = [V1_PEER, V2_PEER, CBOR_PEER];
/// The length of the chain at the start.
const BLOCKS: usize = 3;

fn node(net: &mut Network, host: usize) -> &mut Ws2p {
    &mut net.processes.get_mut(&host).unwrap().node
}

/// Returns the link of a peer to the hub.
fn hub_link(net: &mut Network, peer: usize) -> LinkId {
    let hub = node(net, HUB).key();
    let mut links = node(net, peer).connected();
    links.find(|(_, key, _)| *key == hub).unwrap().0
}

/// Sends frames to the hub on a new link, whose request for the tip stays pending.
fn send_as_stranger(net: &mut Network, frames: impl IntoIterator<Item = String>) {
    let now = net.now();
    let link = author(0).handshake(node(net, HUB), now, "CONNECT");
    net.flush(HUB);

    for frame in frames {
        let memory = measure(|| {
            node(net, HUB).handle_text(now, link, &frame);
            net.flush(HUB);
        });
        assert!(memory.bytes_max < MAX_TRANSIENT, "{memory:?}");
    }

    node(net, HUB).close(now, link);
    net.flush(HUB);
    net.run_secs(1);
}

fn push(kind: DocumentKind, document: &Value) -> String {
    frame::push(kind.name(), kind.json_key(), &document.to_string())
}

fn author(index: usize) -> ScriptedPeer {
    let seed = interbot::internal::crypto::sha256(&[&index.to_be_bytes()]);
    ScriptedPeer::with_identity(Identity::from_seed(seed))
}

/// Returns a frame of `count` HEADs in which every field has the greatest length that Duniter
/// accepts.
fn longest_heads(count: u32, stamp: Blockstamp) -> String {
    let author = author(0);
    let key = author.key();
    let token = "x".repeat(15);
    let number = "9".repeat(19);

    let head = |node| {
        let fields = format!("{key}:{stamp}:{}:{token}:{token}:899", Ws2pId(node));
        let line = format!("WS2POCAIC:HEAD:1:{fields}");
        let line_v2 = format!("WS2POCAIC:HEAD:2:{fields}:{number}:{number}:{number}");
        json!({
            "message": line, "sig": author.sign(&line), "messageV2": line_v2,
            "sigV2": author.sign(&line_v2), "step": u32::MAX,
        })
    };
    heads_frame(&Vec::from_iter((0..count).map(head)))
}

/// Returns an identity, a membership and a certification with names of the greatest length. All
/// have one key, and all memberships and certifications refer to the first identity.
fn longest_pending_documents(author: &ScriptedPeer, index: u64) -> [String; 3] {
    let name = |index| format!("{index:0510}");
    let mut identity = author.pending_identity(&name(index));
    identity["revocation_sig"] = name(0).into();

    let key = author.key().to_string();
    let uid = name(0);
    let created = stamp(5).to_string();
    let date = stamp(index).to_string();
    let membership = author.sign_document(
        "Membership",
        &format!(
            "Issuer: {key}\nBlock: {date}\nMembership: IN\nUserID: {uid}\nCertTS: {created}\n"
        ),
        json!({ "issuer": key, "block": date, "type": "IN", "userid": uid, "certts": created }),
    );
    let certification = author.sign_document(
        "Certification",
        &format!(
            "Issuer: {key}\nIdtyIssuer: {key}\nIdtyUniqueID: {uid}\nIdtyTimestamp: {created}\n\
             IdtySignature: {uid}\nCertTimestamp: {date}\n"
        ),
        json!({
            "from": key, "to": key, "idty_uid": uid, "idty_buid": created, "idty_sig": uid,
            "buid": date,
        }),
    );

    [
        push(DocumentKind::Identity, &identity),
        push(DocumentKind::Membership, &membership),
        push(DocumentKind::Certification, &certification),
    ]
}

/// Returns a peer document of almost 16 KiB, all of it in endpoints that the node keeps.
fn longest_peer_document(index: usize) -> String {
    let author = author(index);
    let lines = vec![format!("WS2P 0000000a example.org 80 {}", "x".repeat(470)); 32];
    let document = Document::sign_peer("g1", author.key(), &*author.signer, stamp(1), &lines);
    frame::push("PEER", "peer", document.json())
}

/// Returns a peer card of empty lines, which take the most space in memory and as bincode.
fn largest_card(index: usize) -> PeerCard {
    let author = author(index);
    let key = author.key();
    let text = format!("11:g1:0:{key}:1\n{}", "\n".repeat(1_990));
    let card = json!({
        "currency_name": "g1", "node_id": 0, "created_on": 1, "endpoints": [],
        "endpoints_str": vec![""; 1_990],
        "issuer": { "algo": "Ed25519", "content": key.as_bytes() },
        "signature": { "algo": "Ed25519", "content": author.signer.sign(text.as_bytes())[..] },
    });
    serde_json::from_value(card).unwrap()
}

fn fill_tables(net: &mut Network) {
    // The hub knows the block of the first HEADs. The others wait for theirs.
    let heads = [
        longest_heads(4_096, CHAIN[BLOCKS - 1].stamp()),
        longest_heads(256, stamp(1 << 60)),
    ];
    send_as_stranger(net, heads);
    assert_eq!(node(net, HUB).heads.entries.len(), 4_096);
    assert_eq!(node(net, HUB).heads.pending.len(), 256);

    let author = author(0);
    let documents = (0..1_000).flat_map(|index| longest_pending_documents(&author, index));
    send_as_stranger(net, documents);

    send_as_stranger(net, (0..MAX_PEERS).map(longest_peer_document));

    // The cards arrive as CBOR, and are eight times as long when the hub relays them as bincode.
    let link = hub_link(net, CBOR_PEER);
    for first in (0..MAX_PEERS).step_by(100) {
        let cards = (first..first + 100).map(largest_card).collect();
        node(net, CBOR_PEER).send_payload(link, Payload::Peers(cards));
    }
    net.flush(CBOR_PEER);
    net.run_secs(1);
    assert_eq!(node(net, HUB).stored_peers().count(), 2 * MAX_PEERS);
}

/// Makes a request to the hub. Returns the response, or `None` if the link's version lacks it.
fn request(net: &mut Network, peer: usize, query: Query) -> Option<Response> {
    let now = net.now();
    let link = hub_link(net, peer);
    node(net, peer).send_request(now, link, query)?;
    net.flush(peer);

    net.responses.clear();
    let memory = measure(|| {
        net.run_until(Duration::from_secs(20), |net| !net.responses.is_empty());
    });
    assert!(memory.bytes_max < MAX_TRANSIENT, "{query:?}: {memory:?}");
    Some(net.responses.remove(0))
}

fn make_every_request(net: &mut Network, peer: usize) {
    let count = MAX_BLOCKS;
    for query in [
        Query::Current,
        Query::Block { number: 0 },
        Query::Blocks { count, from: 0 },
        Query::Hashes { count, from: 0 },
        Query::Chunk {
            last: CHAIN[BLOCKS].stamp(),
        },
        Query::MilestonesPage,
        Query::Milestones { page: 1 },
        Query::PeerDocument,
        Query::KnownPeers,
        Query::PendingRequirements { min_cert: 0 },
    ] {
        match (query, request(net, peer, query)) {
            (Query::PendingRequirements { .. }, Some(Response::Json(json))) => {
                assert_eq!(json.matches(r#""from""#).count(), 1_000);
            }
            (Query::KnownPeers, Some(Response::Documents(peers))) => assert!(peers.len() > 400),
            // The chain is too short for a page of milestones.
            (Query::Milestones { .. }, Some(Response::Error(_))) => {}
            (
                _,
                Some(
                    Response::Invalid | Response::NoResponse | Response::Error(_) | Response::Empty,
                ),
            ) => {
                panic!("peer {peer} got no answer to {query:?}");
            }
            _ => {}
        }
    }
}

#[test]
fn node_with_full_tables_stays_within_its_bounds_and_sends_only_acceptable_frames() {
    let v2_peer = Host::following([url(HUB) + "/v2"]);
    let hosts = vec![
        Host::with_blocks(BLOCKS),
        Host::following([url(HUB)]),
        v2_peer.clone(),
        v2_peer,
    ];
    let mut net = Network::new(hosts, 0);
    net.start_all();
    let v2 = node(&mut net, CBOR_PEER).config.v2.as_mut().unwrap();
    v2.features &= !EndpointV2::BINCODE;
    // The peers get everything from the hub, because they do not dial each other.
    for peer in PEERS {
        node(&mut net, peer).config.outbound.max_links = 0;
    }
    // Without a list of members, strangers can fill the tables completely.
    node(&mut net, HUB).access.members = None;
    net.run_secs(2);

    fill_tables(&mut net);

    // These frames take the most memory to decode.
    let objects = r#"{"":0},"#.repeat((1 << 17) - 1);
    let numbers = "0,".repeat((MAX_RESPONSE_LEN - objects.len()) / 2 - 2);
    let only_objects = r#"{"":0},"#.repeat(MAX_RESPONSE_LEN / 7 - 1);
    send_as_stranger(
        &mut net,
        [
            format!("[{objects}{numbers}0]"),
            format!("[{only_objects}0]"),
        ],
    );

    // The stranger is the first with a member's block, and pads it.
    let now = net.now();
    node(&mut net, HUB).set_members(now, [CHAIN[0].issuer()].into());
    let mut block: Value = CHAIN[BLOCKS].json().parse().unwrap();
    block["padding"] = "x".repeat(7_500_000).into();
    send_as_stranger(&mut net, [push(DocumentKind::Block, &block)]);

    // A new version 2 link is sent the whole tables.
    let now = net.now();
    let link = hub_link(&mut net, V2_PEER);
    node(&mut net, V2_PEER).close(now, link);
    net.flush(V2_PEER);
    net.run_secs(5);

    for peer in PEERS {
        make_every_request(&mut net, peer);
        assert_eq!(net.blocks(peer), BLOCKS + 1);
    }

    let hub = net.processes.remove(&HUB);
    let retained = measure(|| drop(hub)).bytes_current.unsigned_abs();
    assert!(retained < MAX_RETAINED, "{retained}");
}
