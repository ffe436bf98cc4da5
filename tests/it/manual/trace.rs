//! Generates the manual's annotated hex dump of a connection (`src/manual/trace.md`) by running the
//! real link code.
//!
//! Set `INTERBOT_WRITE_GOLDEN=1` to update the page.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use interbot::crypto::{
    Aead, CipherSuite, CryptoProvider, Ephemeral, RustCrypto, Signer, Zeroizing,
};
use interbot::internal::protocol::broadcast::{DeliveryCursors, PostCounter, PostSequencer};
use interbot::link::{
    ChallengeCache, CloseCode, Link, LinkAction, LinkConfig, LinkInput, LinkKind,
};
use interbot::{ChannelBinding, CommunityId, Identity, Instant};
use interbot_testkit::vectors::hex;

use crate::link::TestLink;

/// The keys and plaintexts that one endpoint of a link used, captured so that the manual's
/// annotated wire trace can show what is not visible on the wire.
#[derive(Debug, Default)]
struct Captured {
    ephemeral_secret: Vec<u8>,
    /// The message that this endpoint of the link signed most recently, captured for the manual's
    /// annotated wire trace.
    signed: Vec<u8>,
    /// The key, nonce counter and plaintext of each captured encryption that has yet to be added to
    /// the manual's annotated wire trace.
    sealed: Vec<([u8; 32], u64, Vec<u8>)>,
}

/// A test wrapper around the crypto provider [`RustCrypto`] that captures the keys and plaintexts
/// passed to it.
#[derive(Clone, Debug, Default)]
struct CapturingCrypto(Arc<Mutex<Captured>>);

impl CapturingCrypto {
    fn capture(&self, change: impl FnOnce(&mut Captured)) {
        change(&mut self.0.lock().expect("mutex is not poisoned"));
    }
}

impl CryptoProvider for CapturingCrypto {
    fn ephemeral(&self, secret: Zeroizing<[u8; 32]>) -> Box<dyn Ephemeral> {
        self.capture(|captured| captured.ephemeral_secret = secret.to_vec());
        RustCrypto.ephemeral(secret)
    }

    fn signer(&self, seed: &[u8; 32]) -> Box<dyn Signer> {
        Box::new(CapturingKey {
            inner: RustCrypto.signer(seed),
            key: *seed,
            captured: self.clone(),
        })
    }

    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> bool {
        RustCrypto.verify(key, message, signature)
    }

    fn aead(&self, suite: CipherSuite, key: &[u8; 32]) -> Box<dyn Aead> {
        Box::new(CapturingKey {
            inner: RustCrypto.aead(suite, key),
            key: *key,
            captured: self.clone(),
        })
    }
}

struct CapturingKey<T: ?Sized> {
    captured: CapturingCrypto,
    key: [u8; 32],
    inner: Box<T>,
}

impl Signer for CapturingKey<dyn Signer> {
    fn sign(&self, message: &[u8]) -> [u8; 64] {
        self.captured
            .capture(|captured| captured.signed = message.to_vec());
        self.inner.sign(message)
    }
}

impl Aead for CapturingKey<dyn Aead> {
    fn seal(&self, counter: u64, associated: &[u8], text: &mut [u8]) -> [u8; 16] {
        self.captured
            .capture(|captured| captured.sealed.push((self.key, counter, text.to_vec())));
        self.inner.seal(counter, associated, text)
    }

    fn open<'a>(
        &self,
        counter: u64,
        associated: &[u8],
        sealed: &'a mut [u8],
    ) -> Option<&'a mut [u8]> {
        self.inner.open(counter, associated, sealed)
    }
}

/// The length in bytes and the label of one field in an annotated hex dump.
type Field<'a> = (usize, &'a str);

const HEADER: [Field; 2] = [(4, "frame length"), (1, "frame kind")];
const PROOF: [Field; 6] = [
    (32, "id"),
    (4, "params: capabilities"),
    (4, "params: branch height"),
    (32, "params: branch id"),
    (2, "params: credentials length"),
    (64, "signature"),
];

/// The Markdown text generated so far for the manual's annotated wire trace.
struct Page(String);

impl Page {
    fn line(&mut self, text: &str) {
        self.0 += text;
        self.0 += "\n";
    }

    /// Appends a hex dump of `bytes`, split into the labelled `fields`.
    fn fields(&mut self, bytes: &[u8], fields: &[Field]) {
        let mut rest = bytes;
        self.line("```text");
        for (len, what) in fields {
            let (field, after) = rest.split_at(*len);
            rest = after;
            if field.len() > 32 && field.iter().all(|byte| *byte == 0) {
                writeln!(self.0, "{:64}  {what}", format!("00 … 00 ({len} bytes)"))
                    .expect("writing to a String cannot fail");
                continue;
            }
            for (index, line) in field.chunks(32).enumerate() {
                let line = format!("{:64}  {}", hex(line), if index == 0 { what } else { "" });
                self.line(line.trim_end());
            }
        }
        self.line("```\n");
        assert!(rest.is_empty(), "{} bytes have no label", rest.len());
    }

    /// Appends two hex dumps to the manual's generated wire trace: an encrypted frame, whose
    /// unencrypted fields are labelled by `clear`, and the frame's plaintext.
    fn sealed(
        &mut self,
        frame: &[u8],
        clear: &[Field],
        key: &str,
        by: &CapturingCrypto,
        inside: &[Field],
    ) {
        let (secret, counter, text) = by.0.lock().expect("mutex is not poisoned").sealed.remove(0);
        let sealed = [(text.len(), "ciphertext"), (16, "AEAD tag")];
        self.fields(frame, &[&HEADER, clear, &sealed].concat());
        let secret = hex(&secret);
        self.line(&format!(
            "Plaintext, encrypted with counter {counter} under `{key}` =\n`{secret}`:\n"
        ));
        self.fields(&text, inside);
    }

    /// Appends the message that one endpoint of the link signed most recently to the manual's
    /// generated wire trace. The message must start with the domain separation string `text`.
    fn signed(&mut self, by: &CapturingCrypto, text: &str) {
        let signed = by.0.lock().expect("mutex is not poisoned").signed.clone();
        let hash = signed
            .strip_prefix(text.as_bytes())
            .and_then(|rest| rest.strip_prefix(&[0]))
            .expect("the payload starts with the domain string");
        self.line(&format!(
            "Signature payload:\n`\"{text}\" ‖ 0x00 ‖ {}`\n",
            hex(hash)
        ));
    }
}

fn page() -> String {
    let community = CommunityId::from_name("example");
    let [ann, bob] = [1, 2].map(|seed| Identity::from_seed([seed; 32]));
    let [anns, bobs] = [(); 2].map(|()| CapturingCrypto::default());
    let config = |captured: &CapturingCrypto, identity| {
        let config = LinkConfig::new_with_crypto(Arc::new(captured.clone()), identity, community)
            .with_prefer_aes(true);
        Arc::new(config)
    };
    let (now, server_id) = (Instant::ZERO, bob.id());
    let mut client = TestLink::from(Link::dial(
        config(&anns, &ann),
        now,
        [3; 32],
        ChannelBinding::None,
        server_id,
    ));
    let mut server = TestLink::from(Link::accept(
        config(&bobs, &bob),
        now,
        [4; 32],
        ChannelBinding::None,
    ));

    let connect = client.take_output();
    assert_eq!(server.receive(now, &connect), []);
    let connect_ack = server.take_output();
    assert_eq!(client.receive(now, &connect_ack), []);

    let secrets = [&anns, &bobs].map(|captured| {
        hex(&captured
            .0
            .lock()
            .expect("mutex is not poisoned")
            .ephemeral_secret)
    });
    let mut page = Page(String::new());
    page.line("# Annotated trace of a link\n");
    page.line(
        "This page shows every byte of one link of [the wire protocol][protocol]: the handshake, a post, a",
    );
    page.line("keepalive exchange and the close. It is informative, and is generated from the implementation.\n");
    page.line("| | client | server |\n| --- | --- | --- |");
    page.line("| Ed25519 seed | 32 bytes of 0x01 | 32 bytes of 0x02 |");
    page.line(&format!(
        "| ephemeral secret | `{}` | `{}` |",
        secrets[0], secrets[1]
    ));
    page.line("| preferred suite | AES-256-GCM | AES-256-GCM |\n");
    page.line(&format!(
        "The community name is `example`, so `com` is\n`{}`.",
        hex(community.as_bytes())
    ));
    page.line("There is no TLS, so the channel binding is 33 zero bytes. The other random values appear below: the");
    page.line(
        "two challenges, the challenge string and the PING nonce. `tests/vectors/handshake.json` lists all\nintermediate values for other handshakes.\n",
    );

    page.line("## 1. CONNECT, from the client\n");
    let clear = [
        (1, "minimum version"),
        (1, "maximum version"),
        (1, "link kind: member"),
        (1, "number of suites"),
        (1, "AES-256-GCM"),
        (1, "ChaCha20-Poly1305"),
        (32, "e_c"),
        (32, "challenge"),
        (16, "tag"),
    ];
    page.fields(&connect, &[&HEADER[..], &clear].concat());

    page.line("## 2. CONNECT+ACK, from the server\n");
    let clear = [
        (1, "version"),
        (1, "suite: AES-256-GCM"),
        (32, "e_s"),
        (32, "challenge"),
    ];
    page.sealed(&connect_ack, &clear, "k_hs_s", &bobs, &PROOF);
    page.signed(&bobs, "interbot link 1 server");

    page.line("## 3. ACK, from the client\n");
    let third = client.take_output();
    let (ack, challenge) = third.split_at(5 + 138 + 16);
    page.sealed(ack, &[], "k_hs_c", &anns, &PROOF);
    page.signed(&anns, "interbot link 1 client");
    page.line("The client sends its first record in the same write:\n");
    page.sealed(
        challenge,
        &[],
        "k_app_c",
        &anns,
        &[(1, "CHALLENGE"), (32, "challenge string")],
    );

    page.line("## 4. OK, from the server\n");
    let kind = LinkKind::Member;
    let authenticated = LinkAction::PeerAuthenticated {
        peer: ann.id(),
        kind,
    };
    assert_eq!(server.receive(now, &third), [authenticated]);
    server
        .admit(now, &mut ChallengeCache::new())
        .expect("a client waits");
    let ok = server.take_output();
    let inside = [
        (1, "OK"),
        (2, "string length"),
        (32, "reversed challenge string"),
        (224, "padding"),
    ];
    page.sealed(&ok, &[], "k_app_s", &bobs, &inside);
    assert_eq!(
        client.receive(now, &ok),
        [LinkAction::Open {
            peer: server_id,
            kind
        }]
    );
    let transcript = client.peer().expect("open").transcript;
    assert_eq!(Some(transcript), server.peer().map(|peer| peer.transcript));
    page.line(&format!(
        "The link is now open at both ends. Its transcript hash `th4` is\n`{}`.\n",
        hex(&transcript)
    ));

    page.line("## 5. A post, from the client\n");
    page.line("A bot of a higher conformance level would send other messages first ([section 13.3][protocol]).\n");
    let members = Arc::new(BTreeSet::from([ann.id(), bob.id()]));
    let counter = PostCounter {
        incarnation: 1_800_000_000_000 << 22 | 0x2a_5a5a,
        next_seq: 1,
    };
    let mut sequencer = PostSequencer::new(
        Arc::new(RustCrypto),
        &ann,
        community,
        members,
        counter,
        DeliveryCursors::default(),
    );
    let post = sequencer.sign(interbot::UnixMillis(1_800_000_060_000), "chat", b"hello");
    assert!(client.send(now, post.message()).is_ok());
    let record = client.take_output();
    let inside = [
        (1, "MESSAGE"),
        (1, "CBOR: array of 3"),
        (1, "POST"),
        (2, "CBOR: byte string of 70"),
        (32, "author"),
        (8, "incarnation"),
        (8, "seq"),
        (4, "index"),
        (8, "time: 1,800,000,060,000"),
        (1, "not marked (bit 7), topic length"),
        (4, "topic: chat"),
        (5, "body: hello"),
        (2, "CBOR: byte string of 64"),
        (64, "signature"),
    ];
    page.sealed(&record, &[], "k_app_c", &anns, &inside);
    assert_eq!(
        server.receive(now, &record),
        [LinkAction::Message(post.message().clone())]
    );

    page.line("## 6. Twenty seconds later: PING, from the server\n");
    let now = now + Duration::from_secs(20);
    assert_eq!(server.handle(now, LinkInput::Timeout), Ok(()));
    let ping = server.take_output();
    page.sealed(&ping, &[], "k_app_s", &bobs, &[(1, "PING"), (16, "nonce")]);

    page.line("## 7. ECHO, from the client\n");
    assert_eq!(client.receive(now, &ping), []);
    let echo = client.take_output();
    page.sealed(
        &echo,
        &[],
        "k_app_c",
        &anns,
        &[(1, "ECHO"), (16, "nonce of the PING")],
    );
    assert_eq!(server.receive(now, &echo), []);

    page.line("## 8. CLOSE, from the client\n");
    client.close(now, CloseCode::GoingAway, Duration::ZERO);
    let close = client.take_output();
    page.sealed(
        &close,
        &[],
        "k_app_c",
        &anns,
        &[
            (1, "CLOSE"),
            (1, "code: going away"),
            (4, "retry-after: unspecified"),
        ],
    );
    let actions = server.receive(now, &close);
    assert!(matches!(actions[..], [LinkAction::Closed(_)]));
    page.line("Both ends close the stream.\n\n[protocol]: protocol.md");
    page.0
}

#[test]
fn wire_trace_in_manual_matches_real_link() {
    let (path, page) = (super::cddl::manual().join("trace.md"), page());
    if std::env::var_os("INTERBOT_WRITE_GOLDEN").is_some() {
        std::fs::write(&path, &page).expect("the manual can be written");
    }
    let committed = std::fs::read_to_string(&path)
        .expect("trace.md is missing; run with INTERBOT_WRITE_GOLDEN=1");
    assert!(
        committed == page,
        "trace.md is out of date; run this test with INTERBOT_WRITE_GOLDEN=1"
    );
}
