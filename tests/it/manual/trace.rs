//! One link from the first byte to the last, each frame taken apart. `INTERBOT_WRITE_GOLDEN=1` writes the manual's page anew.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use interbot::crypto::{Aead, CipherSuite, CryptoProvider, Ephemeral, RustCrypto, Signer};
use interbot::protocol::broadcast::{DeliveryCursors, PostCounter, PostSequencer};
use interbot::protocol::link::{
    ChallengeCache, CloseCode, HandshakeConfig, Link, LinkKind, LinkStep, LinkTimeouts, PeerParams,
};
use interbot::{ChannelBinding, CommunityId, Identity, Instant};
use zeroize::Zeroizing;

/// What one side did that does not show on the wire.
#[derive(Debug, Default)]
struct Captured {
    ephemeral_secret: Vec<u8>,
    /// What was signed last.
    signed: Vec<u8>,
    /// Key, counter and plaintext of what was sealed last.
    sealed: Vec<([u8; 32], u64, Vec<u8>)>,
}

/// The usual provider, which notes what goes through it.
#[derive(Clone, Debug, Default)]
struct CapturingCrypto(Arc<Mutex<Captured>>);

impl CapturingCrypto {
    fn capture(&self, change: impl FnOnce(&mut Captured)) {
        change(&mut self.0.lock().expect("one thread"));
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

/// How many bytes, and what they are.
type Field<'a> = (usize, &'a str);

const HEADER: [Field; 2] = [(4, "length of what follows"), (1, "kind")];
const PROOF: [Field; 6] = [
    (32, "id"),
    (4, "facts: capabilities"),
    (4, "facts: epoch height"),
    (32, "facts: epoch id"),
    (2, "facts: m, no credentials"),
    (64, "signature"),
];

/// The page as far as it is written.
struct Page(String);

impl Page {
    fn line(&mut self, text: &str) {
        self.0 += text;
        self.0 += "\n";
    }

    /// Bytes from the first to the last, each field on lines of its own.
    fn fields(&mut self, bytes: &[u8], fields: &[Field]) {
        let mut rest = bytes;
        self.line("```text");
        for (len, what) in fields {
            let (field, after) = rest.split_at(*len);
            rest = after;
            if field.len() > 32 && field.iter().all(|byte| *byte == 0) {
                writeln!(self.0, "{:64}  {what}", format!("00 … 00, {len} times"))
                    .expect("a string takes it");
                continue;
            }
            for (index, line) in field.chunks(32).enumerate() {
                let line = format!("{:64}  {}", hex(line), if index == 0 { what } else { "" });
                self.line(line.trim_end());
            }
        }
        self.line("```\n");
        assert!(rest.is_empty(), "{} bytes without a name", rest.len());
    }

    /// A frame that is sealed as a whole or behind some fields, and what is inside.
    fn sealed(
        &mut self,
        frame: &[u8],
        clear: &[Field],
        key: &str,
        by: &CapturingCrypto,
        inside: &[Field],
    ) {
        let (secret, counter, text) = by.0.lock().expect("one thread").sealed.remove(0);
        let sealed = [(text.len(), "sealed"), (16, "its AEAD tag")];
        self.fields(frame, &[&HEADER, clear, &sealed].concat());
        let secret = hex(&secret);
        self.line(&format!(
            "Sealed with counter {counter} under `{key}`, which is `{secret}`:\n"
        ));
        self.fields(&text, inside);
    }

    /// What the last signature of a side is over.
    fn signed(&mut self, by: &CapturingCrypto, text: &str) {
        let signed = by.0.lock().expect("one thread").signed.clone();
        let hash = signed
            .strip_prefix(text.as_bytes())
            .and_then(|rest| rest.strip_prefix(&[0]))
            .expect("its text");
        self.line(&format!(
            "The signature is over `\"{text}\" ‖ 0x00 ‖ {}`.\n",
            hex(hash)
        ));
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .fold(String::new(), |text, byte| text + &format!("{byte:02x}"))
}

/// Hands a side what the other one wrote.
fn step(link: &mut Link, now: Instant, bytes: &Bytes) -> LinkStep {
    let mut input = &bytes[..];
    let step = link.step(now, &mut input);
    assert!(input.is_empty(), "one step takes it all");
    step
}

fn page() -> String {
    let community = CommunityId::from_name("example");
    let [ann, bob] = [1, 2].map(|seed| Identity::from_seed([seed; 32]));
    let [anns, bobs] = [(); 2].map(|()| CapturingCrypto::default());
    let setup = |captured: &CapturingCrypto, identity| {
        let setup = HandshakeConfig::new(
            Arc::new(captured.clone()),
            identity,
            community,
            true,
            PeerParams::default(),
        );
        Arc::new(setup.expect("no credentials"))
    };
    let (now, expect, mut strings) = (Instant::ZERO, bob.id(), ChallengeCache::default());
    let (kind, times) = (LinkKind::Member, LinkTimeouts::default());
    let mut client = Link::dial(
        setup(&anns, &ann),
        now,
        [3; 32],
        ChannelBinding::None,
        kind,
        expect,
        &mut strings,
        times,
    );
    let mut server = Link::accept(
        setup(&bobs, &bob),
        now,
        [4; 32],
        ChannelBinding::None,
        times,
    );

    let connect = client.take_output();
    assert_eq!(step(&mut server, now, &connect), LinkStep::ConnectReceived);
    server.send_connect_ack().expect("a good key");
    let connect_ack = server.take_output();
    assert_eq!(step(&mut client, now, &connect_ack), LinkStep::NeedMore);

    let secrets = [&anns, &bobs]
        .map(|captured| hex(&captured.0.lock().expect("one thread").ephemeral_secret));
    let mut page = Page(String::new());
    page.line("# A link, byte by byte\n");
    page.line(
        "One link from the first byte to the last, with a post on it, as [the wire protocol][protocol] has it. A test",
    );
    page.line("runs the link and writes this page. Whoever starts from the same values gets the same bytes.\n");
    page.line("| | client | server |\n| --- | --- | --- |");
    page.line("| seed of its key | 32 times 0x01 | 32 times 0x02 |");
    page.line(&format!(
        "| ephemeral secret | `{}` | `{}` |",
        secrets[0], secrets[1]
    ));
    page.line("| prefers | AES-256-GCM | AES-256-GCM |\n");
    page.line(&format!(
        "The community is `example`, so `com` is `{}`.",
        hex(community.as_bytes())
    ));
    page.line("The stream is bare: the binding is 33 zeros. What else is drawn by chance shows below: two challenges, the string, and the bytes of");
    page.line(
        "the PING. `tests/vectors/handshake.json` has all values between, for other links.\n",
    );

    page.line("## 1. CONNECT, from the client\n");
    let clear = [
        (1, "lowest version"),
        (1, "highest version"),
        (1, "a member"),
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
    page.line("And in the same write a RECORD:\n");
    page.sealed(
        challenge,
        &[],
        "k_app_c",
        &anns,
        &[(1, "CHALLENGE"), (32, "string")],
    );

    page.line("## 4. OK, from the server\n");
    assert_eq!(step(&mut server, now, &third), LinkStep::PeerAuthenticated);
    server.admit(now);
    let ok = server.take_output();
    let inside = [
        (1, "OK"),
        (2, "length of the string"),
        (32, "string, reversed"),
        (224, "filled up"),
    ];
    page.sealed(&ok, &[], "k_app_s", &bobs, &inside);
    assert_eq!(step(&mut client, now, &ok), LinkStep::Open);
    let transcript = client.peer().expect("open").transcript;
    assert_eq!(Some(transcript), server.peer().map(|peer| peer.transcript));
    page.line(&format!(
        "The link is open at both ends, and its name, `th4`, is `{}`.\n",
        hex(&transcript)
    ));

    page.line("## 5. A post, from the client\n");
    page.line("Bots that do more than posts say other things first ([13.3][protocol]).\n");
    let members = Arc::new(BTreeSet::from([ann.id(), bob.id()]));
    let counter = PostCounter::resume(None, 1_800_000_000);
    let mut hub = PostSequencer::new(
        Arc::new(RustCrypto),
        &ann,
        community,
        members,
        counter,
        DeliveryCursors::default(),
    );
    let post = hub.publish(b"hello");
    assert!(client.send(now, post.message()));
    let record = client.take_output();
    let inside = [
        (1, "MESSAGE"),
        (1, "CBOR: array of 3"),
        (1, "POST"),
        (2, "CBOR: byte string of 53"),
        (32, "origin"),
        (8, "stream: the author started at 1,800,000,000"),
        (8, "seq"),
        (5, "body: hello"),
        (2, "CBOR: byte string of 64"),
        (64, "signature"),
    ];
    page.sealed(&record, &[], "k_app_c", &anns, &inside);
    assert_eq!(
        step(&mut server, now, &record),
        LinkStep::Message(post.message().clone())
    );

    page.line("## 6. Ten seconds later: PING, from the server\n");
    let now = now + Duration::from_secs(10);
    assert_eq!(server.handle_timeout(now), None);
    let ping = server.take_output();
    page.sealed(
        &ping,
        &[],
        "k_app_s",
        &bobs,
        &[(1, "PING"), (16, "drawn by chance")],
    );

    page.line("## 7. ECHO, from the client\n");
    assert_eq!(step(&mut client, now, &ping), LinkStep::NeedMore);
    let echo = client.take_output();
    page.sealed(
        &echo,
        &[],
        "k_app_c",
        &anns,
        &[(1, "ECHO"), (16, "the same")],
    );
    assert_eq!(step(&mut server, now, &echo), LinkStep::NeedMore);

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
            (4, "retry after: no wish"),
        ],
    );
    assert!(matches!(
        step(&mut server, now, &close),
        LinkStep::Closed(_)
    ));
    page.line("Both ends close the stream.\n\n[protocol]: protocol.md");
    page.0
}

#[test]
fn trace_page_matches_real_link() {
    let (path, page) = (super::cddl::manual().join("trace.md"), page());
    if std::env::var_os("INTERBOT_WRITE_GOLDEN").is_some() {
        std::fs::write(&path, &page).expect("the manual can be written");
    }
    let there =
        std::fs::read_to_string(&path).expect("the page; INTERBOT_WRITE_GOLDEN=1 writes it");
    assert!(
        there == page,
        "stale: run this test with INTERBOT_WRITE_GOLDEN=1"
    );
}
