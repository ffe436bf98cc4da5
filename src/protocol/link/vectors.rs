//! Generates and checks the test vectors for ids, the handshake, records and invalid input.

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde_json::{Value, json};

use super::key_schedule::{
    HandshakeKeys, Prologue, client_signature_payload, extend_transcript, ratchet,
    server_signature_payload, tag_key,
};
use super::message::{ConnectAckHeader, ConnectHeader, IdentityProof, choose_suite, reverse};
use super::records::{Opener, RecordKey, Sealer};
use super::*;
use crate::crypto::{
    CipherSuite, CryptoProvider, RustCrypto, TAG_LEN, expand, extract, is_wire_key,
};
use crate::identity::{BotId, CommunityId, IdError, Identity};
use crate::protocol::link::message::VERSION;
use crate::wire::{CborError, CborReader, FrameError, HEADER_LEN, put_header};
use interbot_testkit::vectors::{array, check, committed, hex, unhex};

const T0: Instant = Instant::ZERO;

fn default_config(seed: u8) -> Arc<LinkConfig> {
    let (identity, community) = (
        Identity::from_seed([seed; 32]),
        CommunityId::from_name("vectors"),
    );
    let config = LinkConfig::new(&identity, community);
    Arc::new(config)
}

fn default_client() -> Link {
    let server_id = default_config(2).id();
    Link::dial(
        default_config(1),
        T0,
        [3; 32],
        ChannelBinding::None,
        server_id,
    )
}

fn frame(kind: FrameKind, body: &[u8]) -> Vec<u8> {
    let mut out = BytesMut::new();
    put_header(&mut out, kind, body.len());
    out.extend_from_slice(body);
    out.to_vec()
}

/// Splits a single frame into its header and body.
fn split(frame: &[u8]) -> ([u8; HEADER_LEN], Vec<u8>) {
    let (header, body) = frame.split_first_chunk().expect("a complete frame");
    (*header, body.to_vec())
}

// ---- handshake.json ----

struct HandshakeCase {
    name: &'static str,
    community: CommunityId,
    binding: ChannelBinding,
    kind: LinkKind,
    aes: [bool; 2],
    params: [PeerParams; 2],
}

/// Returns the inputs of the handshakes. They cover both cipher suites, both channel bindings and
/// both link kinds. Each pair lists the client first.
fn cases() -> Vec<HandshakeCase> {
    let bound = ChannelBinding::TlsExporter(core::array::from_fn(|index| 0xa0 + index as u8));

    // The capability bits are 1 for `CLIENT_ONLY` and 2 for `MOBILE`. The others are undefined, but
    // enter the transcript as received (L-20). Credentials have at most 1,024 bytes.
    let params = |bits, height, id: u8, credentials: &'static [u8]| PeerParams {
        capabilities: Capabilities::from_bits(bits),
        branch_height: height,
        branch_id: [id; 32],
        credentials: Bytes::from_static(credentials),
    };
    let plain = PeerParams::default;

    [
        HandshakeCase {
            name: "AES-256-GCM without TLS, members",
            community: CommunityId::from_name("vectors"),
            binding: ChannelBinding::None,
            kind: LinkKind::Member,
            aes: [true, true],
            params: [plain(), plain()],
        },
        HandshakeCase {
            name: "ChaCha20-Poly1305 without TLS: the client has no AES",
            community: CommunityId::from_name("vectors"),
            binding: ChannelBinding::None,
            kind: LinkKind::Member,
            aes: [false, true],
            params: [plain(), params(2, 0, 0, b"")],
        },
        HandshakeCase {
            name: "AES-256-GCM bound to TLS, credentials on both sides, an unknown capability",
            community: CommunityId::from_bytes([0xc0; 32]),
            binding: bound,
            kind: LinkKind::Member,
            aes: [true, true],
            params: [
                params(5, 7, 0x77, b"the client's path"),
                params(0x8000_0002, 0x0102_0304, 0x78, &[0x5a; 1024]),
            ],
        },
        HandshakeCase {
            name: "ChaCha20-Poly1305 bound to TLS, an applicant with an invitation",
            community: CommunityId::from_bytes([0xc0; 32]),
            binding: bound,
            kind: LinkKind::Restricted,
            aes: [false, false],
            params: [params(1, 0, 0, b"an invitation"), plain()],
        },
        HandshakeCase {
            name: "ChaCha20-Poly1305 bound to TLS: the server has no AES",
            community: CommunityId::from_name("Überbots, the café"),
            binding: bound,
            kind: LinkKind::Member,
            aes: [true, false],
            params: [plain(), plain()],
        },
    ]
    .into()
}

/// Runs one handshake and returns its JSON test vector, with all intermediate values.
///
/// Checks that the link opens, that both signatures are valid, and that the keys which section 6 of
/// the specification derives open what the links have sent. `index` gives each case its own seeds.
fn handshake(index: u8, case: HandshakeCase) -> Value {
    let HandshakeCase {
        name,
        community,
        binding,
        kind,
        aes: prefer_aes,
        params,
    } = case;

    // The high digit of a seed's bytes tells its use: 1 and 2 for the identities of the client and
    // the server, 3 and 4 for their random generators.
    let identities = [0x10 + index, 0x20 + index].map(|seed| Identity::from_seed([seed; 32]));
    let [client_setup, server_setup] = [0, 1].map(|side| {
        LinkConfig::new(&identities[side], community)
            .with_prefer_aes(prefer_aes[side])
            .with_params(params[side].clone())
            .expect("short credentials")
    });
    let seeds = [[0x30 + index; 32], [0x40 + index; 32]];

    // Reproduce each side's random values, in order: string (client only), ephemeral secret,
    // challenge.
    let mut draws = seeds.map(|seed| Random::from_seed(&seed));
    let string = generate_challenge_string(&mut draws[0]);
    let secrets: [[u8; 32]; 2] = draws.each_mut().map(|random| *random.secret());
    let challenges = draws.each_mut().map(|random| {
        let mut challenge = [0; 32];
        random.fill(&mut challenge);
        challenge
    });
    let [client_secret, server_secret] = secrets;
    let publics = secrets.map(|secret| RustCrypto.ephemeral(Zeroizing::new(secret)).public());
    let [id_c, id_s] = identities
        .each_ref()
        .map(|identity| *identity.id().as_bytes());
    let [params_c, params_s] = params.each_ref().map(PeerParams::encode);

    // Run real links. Two identical servers produce both an OK and a KO.
    let (client_setup, server_setup) = (Arc::new(client_setup), Arc::new(server_setup));
    let server_id = identities[1].id();
    let mut client = Link::dial(
        Arc::new(LinkConfig::clone(&client_setup).with_kind(kind)),
        T0,
        seeds[0],
        binding,
        server_id,
    );
    let mut servers = [(); 2].map(|()| Link::accept(server_setup.clone(), T0, seeds[1], binding));

    // CONNECT and CONNECT+ACK.
    let connect = client.take_output();
    let responses = servers.each_mut().map(|server| {
        assert_eq!(
            server.step(T0, &mut &connect[..]),
            LinkStep::ConnectReceived
        );
        server.send_connect_ack().expect("a client waits");
        server.take_output()
    });
    assert_eq!(responses[0], responses[1]);
    let connect_ack = &responses[0];
    assert_eq!(client.step(T0, &mut &connect_ack[..]), LinkStep::NeedMore);

    // ACK and the CHALLENGE record come in one write. The body of ACK is the sealed identity proof:
    // a 32-byte id, the parameters and a 64-byte signature.
    let third = client.take_output();
    let ack_len = HEADER_LEN + 32 + params_c.len() + 64 + TAG_LEN;
    let (ack, challenge_record) = third.split_at(ack_len);
    for server in &mut servers {
        assert_eq!(
            server.step(T0, &mut &third[..]),
            LinkStep::PeerAuthenticated
        );
    }

    // The two verdicts. Only the OK reaches the client.
    let [admitting, refusing] = &mut servers;
    admitting.send_ok(T0).expect("a client waits");
    refusing
        .refuse(T0, CloseCode::UnknownMember, Duration::from_secs(60))
        .expect("a client waits");
    let (ok, ko) = (admitting.take_output(), refusing.take_output());
    assert_eq!(client.step(T0, &mut &ok[..]), LinkStep::Open);
    let peer = client.peer().expect("open");
    let suite = peer.suite;

    // Recompute the intermediate values with the functions of the key schedule.
    let prologue = Prologue::new(&binding, &community);
    // `t0` is a 16-byte label, the 33-byte channel binding and the community id (section 6.1).
    let mut t0 = Vec::from(b"interbot link 1\0");
    t0.push(u8::from(binding != ChannelBinding::None));
    t0.extend(if let ChannelBinding::TlsExporter(bytes) = &binding {
        *bytes
    } else {
        [0; 32]
    });
    t0.extend(community.as_bytes());

    // The tag of CONNECT.
    let tag_key = tag_key(&community);
    let (_, body1) = split(&connect);
    let (head1, tag) = body1.split_last_chunk::<TAG_LEN>().expect("a tag");
    assert_eq!(&prologue.tag(&tag_key, head1), tag);

    // Both sides must arrive at the same shared secret, from which the handshake keys follow.
    let (header2, mut body2) = split(connect_ack);
    let (_, head2, box2) = ConnectAckHeader::split(&mut body2).expect("a head");
    let th2 = prologue.th2(&body1, &head2);
    let ee = RustCrypto
        .ephemeral(Zeroizing::new(client_secret))
        .agree(&publics[1])
        .expect("valid ephemeral key");
    let same = RustCrypto
        .ephemeral(Zeroizing::new(server_secret))
        .agree(&publics[0])
        .expect("valid ephemeral key");
    assert_eq!(ee, same);
    let keys = HandshakeKeys::new(&th2, &ee, suite);

    // The server's identity proof, in CONNECT+ACK.
    let proof_s = RustCrypto
        .aead(suite, &keys.server)
        .open(0, &header2, box2)
        .expect("box2 opens")
        .to_vec();
    let (proof, params_bytes) = IdentityProof::decode(&proof_s).expect("valid proof");
    assert_eq!((proof.id, params_bytes), (id_s, &params_s[..]));
    let sig_s = proof.signature;
    let server_signs = server_signature_payload(&th2, &id_s, &params_s);
    assert!(RustCrypto.verify(&id_s, &server_signs, &sig_s));
    let th3 = extend_transcript(&th2, &id_s, &params_s, &sig_s);

    // The client's identity proof, in ACK.
    let (header3, mut body3) = split(ack);
    let proof_c = RustCrypto
        .aead(suite, &keys.client)
        .open(0, &header3, &mut body3)
        .expect("box3 opens")
        .to_vec();
    let (proof, params_bytes) = IdentityProof::decode(&proof_c).expect("valid proof");
    assert_eq!((proof.id, params_bytes), (id_c, &params_c[..]));
    let sig_c = proof.signature;
    let client_signs = client_signature_payload(&th3, &id_c, &params_c);
    assert!(RustCrypto.verify(&id_c, &client_signs, &sig_c));
    let th4 = extend_transcript(&th3, &id_c, &params_c, &sig_c);
    assert_eq!(peer.transcript, th4);

    // Derive the keys that the implementation does not expose, and check them by decrypting
    // records.
    let labelled = |prk: &[u8; 32], label: &str| {
        let mut out = [0; 32];
        expand(
            prk,
            &[label.as_bytes(), &[0, VERSION, suite.to_wire()]],
            &mut out,
        );
        out
    };
    let prk0 = extract(&th2, &ee[..]);
    assert_eq!(
        (labelled(&prk0, "hs server"), labelled(&prk0, "hs client")),
        (*keys.server, *keys.client),
        "the derivation must match the key schedule"
    );

    let chain = labelled(&prk0, "chain");
    let master = extract(&th4, &chain);
    let [k_app_c, k_app_s] = ["app client", "app server"].map(|label| labelled(&master, label));
    // Each of these is the first record under its key, and so has the counter 0.
    for (key, record, first) in [
        (k_app_c, challenge_record, records::record_type::CHALLENGE),
        (k_app_s, &ok[..], records::record_type::OK),
        (k_app_s, &ko[..], records::record_type::KO),
    ] {
        let (header, mut body) = split(record);
        let text = RustCrypto
            .aead(suite, &key)
            .open(0, &header, &mut body)
            .expect("the record opens");
        assert_eq!(text[0], first);
    }

    let side = |side: usize, preference: &[u8]| {
        json!({
            "seed": hex(&[0x10 * (side as u8 + 1) + index; 32]),
            "id": hex(identities[side].id().as_bytes()),
            "id_text": identities[side].id().to_string(),
            "suites": preference,
            "params": hex(if side == 0 { &params_c } else { &params_s }),
            "ephemeral_secret": hex(&secrets[side]),
            "ephemeral_public": hex(&publics[side]),
            "challenge": hex(&challenges[side]),
        })
    };
    // Suite 1 is AES-256-GCM, and suite 2 is ChaCha20-Poly1305.
    let preference = |prefer_aes| if prefer_aes { [1, 2] } else { [2, 1] };
    json!({
        "name": name,
        "community": hex(community.as_bytes()),
        "binding": hex(&t0[16..49]),
        "kind": kind as u8,
        "client": side(0, &preference(prefer_aes[0])),
        "server": side(1, &preference(prefer_aes[1])),
        "string": string,
        "suite": suite.to_wire(),
        "t0": hex(&t0),
        "tag_key": hex(&tag_key[..]),
        "head1": hex(head1),
        "tag": hex(tag),
        "head2": hex(&head2),
        "th2": hex(&th2),
        "ee": hex(&ee[..]),
        "prk0": hex(&prk0[..]),
        "k_hs_s": hex(&keys.server[..]),
        "k_hs_c": hex(&keys.client[..]),
        "server_signs": hex(&server_signs),
        "sig_s": hex(&sig_s),
        "proof_s": hex(&proof_s),
        "th3": hex(&th3),
        "client_signs": hex(&client_signs),
        "sig_c": hex(&sig_c),
        "proof_c": hex(&proof_c),
        "th4": hex(&th4),
        "chain": hex(&chain),
        "master": hex(&master[..]),
        "k_app_c": hex(&k_app_c),
        "k_app_s": hex(&k_app_s),
        "connect": hex(&connect),
        "connect_ack": hex(connect_ack),
        "ack": hex(ack),
        "challenge_record": hex(challenge_record),
        "ok": hex(&ok),
        "ko": hex(&ko),
    })
}

#[test]
fn handshakes_match_vectors() {
    let cases: Vec<Value> = cases()
        .into_iter()
        .zip(0..)
        .map(|(case, index)| handshake(index, case))
        .collect();
    check("handshake.json", &json!({ "cases": cases }));
}

// ---- records.json ----

/// Returns consecutive records of one direction under `suite`, including a change of key. Checks
/// that each opens to the plaintext that was sealed.
fn record_run(suite: CipherSuite) -> Value {
    let first_key = core::array::from_fn(|index| index as u8 ^ (suite.to_wire() << 6));
    let next_key = ratchet(&first_key, suite);
    let record_key = |key| RecordKey::new(Arc::new(RustCrypto), suite, Zeroizing::new(key));
    let (mut sealer, mut opener) = (
        Sealer::new(record_key(first_key), T0),
        Opener::new(record_key(first_key)),
    );

    let nonce = core::array::from_fn(|index| 0xf0 + index as u8);
    let hour = T0 + KEY_LIFETIME;

    // The sealer does not expose its key and counter, so they are tracked here.
    let mut key = first_key;
    let mut counter = 0u64;
    let mut records = Vec::new();
    for (name, now, inner) in [
        // The two messages are CBOR: an array of 100 and the bytes `hello`, and an empty array.
        ("MESSAGE", T0, Plaintext::Message(b"\x82\x18\x64\x45hello")),
        ("MESSAGE of one byte", T0, Plaintext::Message(b"\x80")),
        ("PING", T0, Plaintext::Ping(&nonce)),
        ("ECHO", T0, Plaintext::Echo(&nonce)),
        (
            "PING after one hour, preceded by a REKEY",
            hour,
            Plaintext::Ping(&nonce),
        ),
        (
            "CLOSE, going away, retry after an hour",
            hour,
            Plaintext::Close(CloseCode::GoingAway, 3600),
        ),
    ] {
        let mut wire = BytesMut::new();
        sealer.seal(now, &mut wire, inner);

        // A sealer whose key has expired writes two frames, of which the first is a REKEY.
        let mut rest = &wire[..];
        while !rest.is_empty() {
            // The length field does not count its own 4 bytes.
            let len =
                4 + usize::try_from(u32::from_be_bytes(*rest.first_chunk().expect("a header")))
                    .expect("within the size limit");
            let (one, after) = rest.split_at(len);
            rest = after;

            let (header, mut body) = split(one);
            let text = opener
                .open(&header, &mut body)
                .expect("the record decrypts");
            let parsed = Plaintext::decode(text).expect("valid record");
            let rekey = parsed == Plaintext::Rekey;
            assert!(rekey || parsed == inner);

            records.push(json!({
                "name": if rekey { "REKEY" } else { name },
                "key": hex(&key),
                "counter": counter,
                "plaintext": hex(text),
                "frame": hex(one),
            }));

            counter += 1;
            if rekey {
                opener.ratchet();
                (key, counter) = (*next_key, 0);
            }
        }
    }

    json!({ "suite": suite.to_wire(), "records": records })
}

#[test]
fn encrypted_records_match_test_vectors() {
    let runs = [CipherSuite::Aes256Gcm, CipherSuite::ChaCha20Poly1305].map(record_run);
    check("records.json", &json!({ "runs": runs }));
}

// ---- strings.json ----

/// Returns how the server reacts when a client sends `plaintext` as its first encrypted record.
fn server_on_first_record(plaintext: &[u8]) -> LinkStep {
    let mut client = default_client();
    let mut server = Link::accept(default_config(2), T0, [4; 32], ChannelBinding::None);

    let one = client.take_output();
    assert_eq!(server.step(T0, &mut &one[..]), LinkStep::ConnectReceived);
    server.send_connect_ack().expect("a client waits");
    let two = server.take_output();
    assert_eq!(client.step(T0, &mut &two[..]), LinkStep::NeedMore);

    // Deliver only the ACK. The client's own CHALLENGE follows it in the same write, and holds the
    // record type and a string of 32 bytes.
    let three = client.take_output();
    let ack_len = three.len() - (HEADER_LEN + 1 + 32 + TAG_LEN);
    assert_eq!(server.step(T0, &mut &three[..ack_len]), LinkStep::NeedMore);

    let State::WaitVerdict(wait) = &mut client.state else {
        panic!("{client:?}")
    };
    let mut record = BytesMut::new();
    wait.reseal_first(T0, &mut record, |out| out.extend_from_slice(plaintext));
    server.step(T0, &mut &record[..])
}

/// Checks `strings.json`: the challenge strings that a server accepts, with their reversals (L-25),
/// and those on which it closes the link (L-24).
#[test]
fn challenge_strings_match_vectors() {
    // The limit is 256 bytes. The `b` keeps the string from being a palindrome.
    let mut longest = String::from("b");
    longest.extend(core::iter::repeat_n('a', 255));
    let mut reversed = Vec::new();
    for string in [
        "test123",
        "ab",
        "Zz9",
        "ét",
        // Reversal splits grapheme clusters: an accented letter, and a joined emoji.
        "e\u{301}te",
        "\u{1f469}\u{200d}\u{1f680}x",
        "x\0",
        // The highest scalar value, and the two on either side of the surrogates.
        "a\u{10ffff}\u{d7ff}\u{e000}",
        "0123456789ABCDEFGHIJKLMNOPQRSTUV",
        &longest,
    ] {
        let first = [&[records::record_type::CHALLENGE], string.as_bytes()].concat();
        assert_eq!(
            server_on_first_record(&first),
            LinkStep::PeerAuthenticated,
            "{string:?}"
        );
        reversed.push(json!({ "string": string, "reversed": reverse(string) }));
    }

    let mut refused = Vec::new();
    let too_long = [&b"b"[..], &[b'a'; 256]].concat();
    for (bytes, reason) in [
        (&b""[..], "empty"),
        (b"a", "palindrome"),
        (b"\0", "palindrome"),
        (b"aa", "palindrome"),
        (b"radar", "palindrome"),
        ("été".as_bytes(), "palindrome"),
        ("\u{1f680}a\u{1f680}".as_bytes(), "palindrome"),
        (&too_long, "too long"),
        // Bytes that UTF-8 never uses, a truncated sequence, an overlong U+0000, the surrogate
        // U+D800, and U+110000.
        (&[0xff, 0xfe], "not utf-8"),
        (&[b'o', b'k', 0xc3], "not utf-8"),
        (&[b'a', 0xc0, 0x80], "not utf-8"),
        (&[b'a', 0xed, 0xa0, 0x80], "not utf-8"),
        (&[b'a', 0xf4, 0x90, 0x80, 0x80], "not utf-8"),
    ] {
        let first = [&[records::record_type::CHALLENGE], bytes].concat();
        assert_eq!(
            server_on_first_record(&first),
            LinkStep::Closed(PeerError::BadChallenge.into()),
            "{bytes:x?}"
        );
        refused.push(json!({ "bytes": hex(bytes), "reason": reason }));
    }

    check(
        "strings.json",
        &json!({ "reversed": reversed, "refused": refused }),
    );
}

// ---- ids.json ----

fn reason_label(error: IdError) -> &'static str {
    match error {
        IdError::InvalidLength { .. } => "length",
        IdError::InvalidPrefix { .. } => "prefix",
        IdError::InvalidChecksum { .. } => "checksum",
        IdError::NotCanonical => "not canonical",
        IdError::NotOnCurve => "not a key",
        IdError::WeakKey => "weak",
        IdError::InvalidPem { .. } | IdError::InvalidCommunityId => {
            unreachable!("the vectors contain only bot ids")
        }
    }
}

fn text_of(prefix: &str, data: &[u8]) -> String {
    bech32::encode::<bech32::Bech32m>(bech32::Hrp::parse(prefix).expect("a prefix"), data)
        .expect("within the size limit")
}

/// Reads the Ed25519 edge-case signatures (rule L-9) from the checked-in test vector file, checks
/// them against this implementation, and returns them.
///
/// They were crafted with direct access to scalars and torsion points, so they are not regenerated.
fn signatures() -> Vec<Value> {
    let committed = committed("ids.json");
    let list = committed["signatures"].as_array().expect("a list");
    assert!(list.len() >= 17, "the file is missing signatures");

    let caching = crate::crypto::CachingRustCrypto::default();
    for one in list {
        let field = |name: &str| one[name].as_str().expect("a text");
        let (key, message, signature) = (
            array(field("key")),
            unhex(field("message")),
            array(field("signature")),
        );
        let expected = one["valid"].as_bool();
        assert_eq!(
            Some(RustCrypto.verify(&key, &message, &signature)),
            expected,
            "{one}"
        );

        // The second iteration uses the cached key if the first one succeeded.
        for _ in 0..2 {
            assert_eq!(
                Some(caching.verify(&key, &message, &signature)),
                expected,
                "{one}"
            );
        }
    }

    list.clone()
}

/// Checks `ids.json`: ids whose text forms round-trip, community ids, texts and keys that are
/// refused as ids, and the edge cases of signatures.
#[test]
fn ids_and_signatures_match_vectors() {
    let counting = core::array::from_fn(|index| index as u8);
    let ids: Vec<Value> = [[0; 32], [1; 32], [2; 32], [0xff; 32], counting]
        .map(|seed| {
            let identity = Identity::from_seed(seed);
            let (text, secret) = (
                identity.id().to_string(),
                identity.secret_text().to_string(),
            );
            assert_eq!(text.parse(), Ok(identity.id()));
            assert_eq!(
                Identity::from_secret_text(&secret).map(|again| again.id()),
                Ok(identity.id())
            );
            json!({
                "seed": hex(&seed),
                "id": hex(identity.id().as_bytes()),
                "text": text,
                "secret_text": secret,
            })
        })
        .into();

    let communities = ["", "example", "vectors", "Überbots, the café", "a b"]
        .map(|name| json!({ "name": name, "id": hex(CommunityId::from_name(name).as_bytes()) }));

    // Damage a valid text in several ways. It has 62 characters: `bot1`, 52 of data and 6 of
    // checksum (L-7). `bech32_of_old` has the checksum of Bech32 instead of Bech32m.
    let id = Identity::from_seed([1; 32]).id();
    let good = id.to_string();
    let bech32_of_old = bech32::encode::<bech32::Bech32>(
        bech32::Hrp::parse("bot").expect("a prefix"),
        id.as_bytes(),
    )
    .expect("within the size limit");

    // Either case is valid alone, but a mixture is not, in the prefix or in the data (L-8).
    let mut capital = good.clone();
    capital.replace_range(0..1, "B");
    let letter = good
        .char_indices()
        .skip(4)
        .find(|(_, c)| c.is_ascii_lowercase())
        .expect("a letter")
        .0;
    let mut mixed_case = good.clone();
    mixed_case.replace_range(letter..=letter, &good[letter..=letter].to_ascii_uppercase());

    // Typing errors in the data, which the checksum must detect.
    let mut mistyped = good.clone();
    mistyped.replace_range(20..21, if &good[20..21] == "q" { "p" } else { "q" });
    let mut swapped = good.clone();
    let pair: String = [&good[31..32], &good[30..31]].concat();
    swapped.replace_range(30..32, &pair);
    assert_ne!(swapped, good);

    // A key is the coordinate y in little-endian, with the sign of x in the top bit. With p = 2^255
    // − 19, y = p + 1 is not canonical, and no point has y = 2. `mixed` is on the curve, but is not
    // torsion-free (section 2.1).
    let ff = "f".repeat(60);
    let not_canonical: [u8; 32] = array(&alloc::format!("ee{ff}7f"));
    let off_curve: [u8; 32] = array(&alloc::format!("02{:062}", 0));
    let mixed = crate::crypto::tests::mixed_order(id.as_bytes());

    let refused_texts: Vec<Value> = [
        String::new(),
        "bot".into(),
        "hello".into(),
        good[3..].into(),
        Identity::from_seed([1; 32]).secret_text().to_string(),
        text_of("bit", id.as_bytes()),
        good[..61].into(),
        alloc::format!("{good}q"),
        alloc::format!("bot 1{}", &good[4..]),
        text_of("bot", &id.as_bytes()[..31]),
        text_of("bot", &[&id.as_bytes()[..], &[0]].concat()),
        bech32_of_old,
        mistyped,
        swapped,
        mixed_case,
        capital,
        padded_text(id.as_bytes()),
        text_of("bot", &not_canonical),
        text_of("bot", &off_curve),
        text_of("bot", &[0; 32]),
        text_of("bot", &mixed),
    ]
    .into_iter()
    .map(|text| {
        let error = text.parse::<BotId>().expect_err("refused");
        json!({ "text": text, "reason": reason_label(error) })
    })
    .collect();

    let refused_keys: Vec<Value> = [
        // The points of small order: 1 (with either sign bit), 2, 4 (two) and 8 (four).
        alloc::format!("01{:062}", 0),
        alloc::format!("01{:060}80", 0),
        alloc::format!("ec{ff}7f"),
        alloc::format!("{:064}", 0),
        alloc::format!("{:062}80", 0),
        "26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05".into(),
        "26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc85".into(),
        "c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a".into(),
        "c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac03fa".into(),
        // A point of mixed order, then y = 2, p, p + 1 and 2^255 − 1.
        hex(&mixed),
        hex(&off_curve),
        alloc::format!("ed{ff}7f"),
        hex(&not_canonical),
        "f".repeat(64),
    ]
    .map(|digits| {
        let key = array(&digits);
        let error = BotId::from_bytes(key).expect_err("refused");
        json!({ "key": hex(&key), "reason": reason_label(error), "on_the_wire": is_wire_key(&key) })
    })
    .into();

    check(
        "ids.json",
        &json!({
            "ids": ids,
            "communities": communities,
            "refused_texts": refused_texts,
            "refused_keys": refused_keys,
            "signatures": signatures(),
        }),
    );
}

/// Encodes a bot id as Bech32m with a valid checksum, but with its four padding bits wrongly set.
fn padded_text(id: &[u8; 32]) -> String {
    use bech32::primitives::iter::{ByteIterExt as _, Fe32IterExt as _};
    let hrp = bech32::Hrp::parse("bot").expect("a prefix");
    let mut digits: Vec<bech32::Fe32> = id.iter().copied().bytes_to_fes().collect();
    let last = digits.pop().expect("52 digits").to_u8();
    digits.push(bech32::Fe32::try_from(last | 0x0f).expect("five bits"));
    digits
        .into_iter()
        .with_checksum::<bech32::Bech32m>(&hrp)
        .chars()
        .collect()
}

// ---- refused.json ----

/// Returns the longest body that a link in `state` accepts in a frame of `kind`, or `None` if it
/// does not accept that kind (section 10 of the specification).
fn state_limit(state: &str, kind: FrameKind) -> Option<usize> {
    let accepted = match state {
        "WaitConnect" => kind == FrameKind::Connect,
        "WaitConnectAck" => matches!(kind, FrameKind::ConnectAck | FrameKind::CleartextKo),
        "WaitAck" => kind == FrameKind::Ack,
        "WaitVerdict" | "WaitChallenge" => {
            return (kind == FrameKind::Record).then_some(MAX_FIRST_RECORD);
        }
        "Open" => kind == FrameKind::Record,
        other => panic!("{other}"),
    };
    accepted.then_some(kind.max_body())
}

/// Returns frames that a link refuses on their header, each with the state of the link (L-14).
/// Checks that the frame reader fails without consuming any of the body.
///
/// A header is `u32 length ‖ u8 kind`. The kinds are 1 CONNECT, 2 CONNECT+ACK, 3 ACK, 4 cleartext
/// KO and 16 RECORD.
fn refused_frames() -> Vec<Value> {
    let header = |length: u32, kind: u8| [&length.to_be_bytes()[..], &[kind]].concat();
    let mut out = Vec::new();
    let mut push = |name: &str, state: &str, bytes: Vec<u8>| {
        let mut reader = FrameReader::default();
        let error = reader
            .next(&mut &bytes[..], |kind| state_limit(state, kind))
            .expect_err("refused");
        assert_eq!(
            reader.buffered_bytes(),
            HEADER_LEN,
            "only the header may be consumed"
        );
        let reason = match error {
            FrameError::InvalidLength { .. } => "length",
            FrameError::UnexpectedKind(_) => "kind",
        };
        out.push(json!({ "name": name, "state": state, "bytes": hex(&bytes), "reason": reason }));
    };

    // Accepted kinds with wrong lengths. `limit` is the longest body. The length also counts the
    // kind byte, so `limit + 1` is the last valid length and `limit + 2` the first invalid one.
    for (state, kind, limit) in [
        ("WaitConnect", 1, 128),
        ("WaitConnectAck", 2, 2048),
        ("WaitConnectAck", 4, 5),
        ("WaitAck", 3, 2048),
        // A record ends with a 16-byte tag. Its plaintext has at most the 259 bytes of a verdict
        // until the link is open, and 65,536 bytes afterwards.
        ("WaitChallenge", 16, 275),
        ("WaitVerdict", 16, 275),
        ("Open", 16, 65_552),
    ] {
        push("length 0", state, header(0, kind));
        push("one byte above the limit", state, header(limit + 2, kind));
        push("largest length", state, header(u32::MAX, kind));
    }

    // Kinds that are undefined or belong to another state. The body of one byte is within every
    // limit, so only the kind is wrong.
    for (state, kinds) in [
        ("WaitConnect", &[0u8, 2, 3, 4, 5, 16, 255][..]),
        ("WaitConnectAck", &[0, 1, 3, 5, 16, 255]),
        ("WaitAck", &[0, 1, 2, 4, 5, 16, 255]),
        ("Open", &[0, 1, 2, 3, 4, 5, 15, 17, 255]),
    ] {
        for kind in kinds {
            push(
                &alloc::format!("kind {kind}"),
                state,
                [header(2, *kind), [0].into()].concat(),
            );
        }
    }

    // A CONNECT with two suites has the length 87: the kind byte and 86 bytes of body. In the wrong
    // byte order, that reads as 0x5700_0000.
    push(
        "valid CONNECT length in little-endian",
        "WaitConnect",
        [&87u32.to_le_bytes()[..], &[1]].concat(),
    );
    out
}

/// Returns malformed CONNECT bodies without their tag, and checks that each is a `BadFrame`
/// (L-17.1).
///
/// The layout is one byte each for the lowest version, the highest version, the link kind (0 or 1)
/// and the number of suites (1 to 4). Then come one byte per suite, and 32 bytes each for the
/// ephemeral key and the challenge.
fn refused_connect_headers() -> Vec<Value> {
    let head = |versions: (u8, u8), kind: u8, count: u8, suites: &[u8]| {
        [
            &[versions.0, versions.1, kind, count],
            suites,
            &[3; 32],
            &[4; 32],
        ]
        .concat()
    };

    // Well-formed headers must decode, or the cases below would prove nothing. Unknown versions and
    // suites are no errors of layout.
    let good = head((1, 1), 0, 2, &[1, 2]);
    for good in [
        good.clone(),
        head((0, 255), 1, 4, &[9, 8, 7, 2]),
        head((1, 1), 0, 1, &[2]),
    ] {
        assert!(ConnectHeader::decode(&good).is_ok());
    }

    [
        ("empty", Vec::new()),
        ("one byte short", good[..good.len() - 1].to_vec()),
        ("trailing byte", [&good[..], &[0]].concat()),
        (
            "lowest version above the highest",
            head((2, 1), 0, 2, &[1, 2]),
        ),
        ("kind 3", head((1, 1), 3, 2, &[1, 2])),
        ("kind 255", head((1, 1), 255, 2, &[1, 2])),
        ("no suite", head((1, 1), 0, 0, &[])),
        ("five suites", head((1, 1), 0, 5, &[1, 2, 3, 4, 5])),
        (
            "count exceeds the number of suites",
            head((1, 1), 0, 3, &[1, 2]),
        ),
        (
            "count is less than the number of suites",
            head((1, 1), 0, 1, &[1, 2]),
        ),
        ("duplicate suite", head((1, 1), 0, 2, &[2, 2])),
        ("duplicate unknown suite", head((1, 1), 0, 4, &[9, 1, 2, 9])),
    ]
    .into_iter()
    .map(|(name, bytes)| {
        assert_eq!(
            ConnectHeader::decode(&bytes),
            Err(PeerError::BadFrame),
            "{name}"
        );
        json!({ "name": name, "bytes": hex(&bytes), "reason": "bad frame" })
    })
    .collect()
}

/// Returns lists of offered suites, each with the choice of a server of either preference, or null
/// if it has none (L-35). Suite 1 is AES-256-GCM, 2 is ChaCha20-Poly1305, and 8 and 9 are unknown.
fn offers() -> Vec<Value> {
    let (aes, chacha) = (CipherSuite::Aes256Gcm, CipherSuite::ChaCha20Poly1305);
    let mut out = Vec::new();
    for prefers in [aes, chacha] {
        let ours = if prefers == aes {
            [aes, chacha]
        } else {
            [chacha, aes]
        };

        for suites in [
            &[1u8, 2][..],
            &[2, 1],
            &[1],
            &[2],
            &[9, 1, 2],
            &[1, 9, 2],
            &[9, 1],
            &[9, 8],
        ] {
            let chosen = choose_suite(&ours, suites).map(CipherSuite::to_wire);
            out.push(json!({
                "name": alloc::format!("offered {suites:?} to a server that prefers {}", prefers.to_wire()),
                "suites": suites,
                "server_prefers": prefers.to_wire(),
                "chosen": chosen,
            }));
        }
    }
    out
}

/// Returns malformed identity proofs, and checks that each is a `BadFrame`.
///
/// A proof is a 32-byte id, the parameters and a 64-byte signature (section 5.3 of the
/// specification). The parameters are 40 bytes of capabilities (4), branch height (4) and branch id
/// (32), then a `u16` length and at most 1,024 bytes of credentials.
fn refused_proofs() -> Vec<Value> {
    // `len` is the declared length of the credentials, and `credentials` the actual one.
    let proof = |len: u16, credentials: usize, trailing: &[u8]| {
        let params = [
            &[0; 40][..],
            &len.to_be_bytes(),
            &alloc::vec![7; credentials],
        ]
        .concat();
        [&[1; 32][..], &params, &[2; 64], trailing].concat()
    };

    // Decoding verifies neither the id nor the signature, so filler bytes pass for both.
    for good in [proof(0, 0, b""), proof(1024, 1024, b"")] {
        assert!(IdentityProof::decode(&good).is_ok());
    }

    let good = proof(3, 3, b"");
    [
        ("empty", Vec::new()),
        ("one byte short", good[..good.len() - 1].to_vec()),
        ("trailing byte", proof(3, 3, &[0])),
        ("credentials shorter than declared", proof(4, 3, b"")),
        ("credentials longer than declared", proof(2, 3, b"")),
        ("credentials of 1025 bytes", proof(1025, 1025, b"")),
        ("credentials declared as 65535 bytes", proof(65_535, 0, b"")),
    ]
    .into_iter()
    .map(|(name, bytes)| {
        assert_eq!(
            IdentityProof::decode(&bytes).map(|_| ()).err(),
            Some(PeerError::BadFrame),
            "{name}"
        );
        json!({ "name": name, "bytes": hex(&bytes), "reason": "bad frame" })
    })
    .collect()
}

/// Returns malformed record plaintexts, and checks that each is a `BadFrame` or a `BadChallenge`.
///
/// The first byte is the record type: 1 CHALLENGE, 2 OK, 3 KO, 4 PING, 5 ECHO, 6 REKEY, 7 CLOSE or
/// 16 MESSAGE (section 8.2 of the specification). OK and KO are padded with zeros to 259 bytes.
fn refused_records() -> Vec<Value> {
    let sized = |head: &[u8], len: usize| {
        let mut out = head.to_vec();
        out.resize(len, 0);
        out
    };
    let dirty = |head: &[u8]| {
        let mut out = sized(head, 259);
        out[258] = 1;
        out
    };

    // After its type, OK has a `u16` length and the string. With `ba`, the padding starts at byte
    // 5.
    let mut inside = sized(&[2, 0, 2, b'b', b'a'], 259);
    inside[5] = 1;

    // After their type, KO and CLOSE have a close code and a `u32` retry-after in seconds. Code 5
    // is "unknown member", and 10 is "going away".
    let ko = [3, 5, 0, 0, 0, 60];

    [
        ("empty", Vec::new()),
        ("record type 0", [0].into()),
        ("record type 8", [8].into()),
        ("record type 15", [15].into()),
        ("record type 17", sized(&[17], 9)),
        ("record type 255", [255].into()),
        ("CHALLENGE, empty", [1].into()),
        (
            "CHALLENGE of 257 bytes",
            [&[1, b'b'][..], &[b'a'; 256]].concat(),
        ),
        ("CHALLENGE, not UTF-8", [1, 0xff].into()),
        ("OK without padding", [2, 0, 2, b'b', b'a'].into()),
        ("OK one byte short", sized(&[2, 0, 2, b'b', b'a'], 258)),
        ("OK one byte long", sized(&[2, 0, 2, b'b', b'a'], 260)),
        (
            "OK, last byte of the padding not 0",
            dirty(&[2, 0, 2, b'b', b'a']),
        ),
        ("OK, first byte of the padding not 0", inside),
        (
            "OK, string declared as 257 bytes",
            sized(&[2, 1, 1, b'b'], 259),
        ),
        (
            "OK, string declared as 65535 bytes",
            sized(&[2, 255, 255, b'b'], 259),
        ),
        ("OK, string not UTF-8", sized(&[2, 0, 2, 0xff, 0xfe], 259)),
        ("KO without padding", ko.into()),
        ("KO one byte short", sized(&ko, 258)),
        ("KO one byte long", sized(&ko, 260)),
        ("KO, last byte of the padding not 0", dirty(&ko)),
        // PING and ECHO have 17 bytes: the type and a 16-byte nonce.
        ("PING one byte short", sized(&[4], 16)),
        ("PING one byte long", sized(&[4], 18)),
        ("ECHO one byte short", sized(&[5], 16)),
        ("ECHO one byte long", sized(&[5], 18)),
        ("REKEY with a trailing byte", [6, 0].into()),
        ("CLOSE without retry-after", [7, 10].into()),
        ("CLOSE one byte short", [7, 10, 0, 0, 0].into()),
        ("CLOSE one byte long", [7, 10, 0, 0, 0, 0, 0].into()),
    ]
    .into_iter()
    .map(|(name, bytes)| {
        let reason = match Plaintext::decode(&bytes) {
            Err(PeerError::BadFrame) => "bad frame",
            Err(PeerError::BadChallenge) => "bad challenge",
            other => panic!("{name}: {other:?}"),
        };
        json!({ "name": name, "bytes": hex(&bytes), "reason": reason })
    })
    .collect()
}

/// Returns bytes that are not exactly one deterministically encoded CBOR item of the expected type
/// (P-1), and checks that the reader refuses each. Of an array, only the head is read.
///
/// The top three bits of an item's first byte are its type: 0x00 unsigned, 0x20 negative, 0x40
/// bytes, 0x60 text, 0x80 array, 0xa0 map, 0xc0 tag, 0xe0 float or simple value. The other five are
/// a value or length up to 23. From 24 to 27 they mean that it follows in 1, 2, 4 or 8 bytes, and
/// 31 means an indefinite length.
fn refused_cbor() -> Vec<Value> {
    let read = |expected: &str, bytes: &[u8]| {
        let mut r = CborReader::new(bytes);
        match expected {
            "uint" => r.uint().map(|_| ())?,
            "bytes" => r.bytes().map(|_| ())?,
            "array" => r.array().map(|_| ())?,
            other => panic!("{other}"),
        }
        r.end()
    };

    // The shortest forms must pass. 23 is the last number that fits in one byte.
    for (expected, good) in [
        ("uint", &[0x17][..]),
        ("uint", &[0x18, 24]),
        ("bytes", &[0x41, 1]),
        ("array", &[0x84]),
    ] {
        assert_eq!(read(expected, good), Ok(()));
    }

    [
        ("no byte", "uint", &[][..]),
        ("0 in two bytes", "uint", &[0x18, 0]),
        ("23 in two bytes", "uint", &[0x18, 23]),
        ("255 in three bytes", "uint", &[0x19, 0, 255]),
        ("65535 in five bytes", "uint", &[0x1a, 0, 0, 255, 255]),
        (
            "4294967295 in nine bytes",
            "uint",
            &[0x1b, 0, 0, 0, 0, 255, 255, 255, 255],
        ),
        ("reserved length 28", "uint", &[0x1c]),
        ("truncated number", "uint", &[0x19, 1]),
        ("negative number", "uint", &[0x20]),
        ("float", "uint", &[0xf9, 0x3c, 0]),
        ("tagged number", "uint", &[0xc1, 1]),
        ("trailing byte", "uint", &[1, 0]),
        ("length 1 in two bytes", "bytes", &[0x58, 1, 7]),
        ("indefinite length", "bytes", &[0x5f, 0x41, 7, 0xff]),
        ("truncated string", "bytes", &[0x42, 7]),
        (
            "length far beyond the end",
            "bytes",
            &[0x5b, 255, 255, 255, 255, 255, 255, 255, 255],
        ),
        ("text string", "bytes", &[0x61, 0x61]),
        ("trailing byte", "bytes", &[0x41, 7, 0]),
        ("4 items in two bytes", "array", &[0x98, 4]),
        ("indefinite length", "array", &[0x9f, 0xff]),
        ("map", "array", &[0xa0]),
    ]
    .into_iter()
    .map(|(name, expected, bytes)| {
        let reason = match read(expected, bytes) {
            Err(CborError::UnexpectedEnd) => "short",
            Err(CborError::TypeMismatch) => "type",
            Err(CborError::NonCanonical) => "not shortest",
            Err(CborError::TrailingBytes) => "trailing",
            other => panic!("{name}: {other:?}"),
        };
        json!({ "name": name, "expected": expected, "bytes": hex(bytes), "reason": reason })
    })
    .collect()
}

/// Returns invalid bodies of a cleartext KO, and checks that each closes a client's link with
/// `BadFrame`.
///
/// A body is `u8 close code ‖ u32 retry-after`, and only the codes 2 (full) and 8 (version) are
/// allowed (L-28).
fn refused_cleartext_kos() -> Vec<Value> {
    [
        ("one byte", &[2][..]),
        ("four bytes", &[2, 0, 0, 0]),
        ("code 0", &[0, 0, 0, 0, 1]),
        (
            "code 6, which is not allowed in a cleartext KO",
            &[6, 0, 0, 0, 1],
        ),
    ]
    .into_iter()
    .map(|(name, body)| {
        assert_eq!(read_cleartext_ko(body), Err(PeerError::BadFrame), "{name}");

        let mut client = default_client();
        let wire = frame(FrameKind::CleartextKo, body);
        assert_eq!(
            client.step(T0, &mut &wire[..]),
            LinkStep::Closed(PeerError::BadFrame.into())
        );

        json!({ "name": name, "bytes": hex(body), "reason": "bad frame" })
    })
    .collect()
}

#[test]
fn rejected_link_inputs_match_test_vectors() {
    check(
        "refused.json",
        &json!({
            "frames": refused_frames(),
            "connect_headers": refused_connect_headers(),
            "offers": offers(),
            "proofs": refused_proofs(),
            "cleartext_kos": refused_cleartext_kos(),
            "records": refused_records(),
            "cbor": refused_cbor(),
        }),
    );
}
