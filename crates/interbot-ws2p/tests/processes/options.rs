//! Tor policies, the HEAD table over HTTP, and the options about peers.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};

use super::*;

const ONION: &str = "ws://abcdefghijklmnop.onion:20900";

/// Returns the version 1 line of each HEAD that a node serves over HTTP.
pub(super) fn heads(node: &NodeProcess) -> Vec<String> {
    let mut stream = TcpStream::connect(&node.address).expect("the node listens");
    stream
        .write_all(b"GET /network/ws2p/heads HTTP/1.0\r\n\r\n")
        .expect("the request is sent");
    let response = io::read_to_string(stream).expect("the node responds");
    let (head, body) = response
        .split_once("\r\n\r\n")
        .expect("the response has a body");
    assert!(
        head.contains(" 200 ") && head.contains("application/json"),
        "{head}"
    );
    let table: Value = serde_json::from_str(body).expect("the body is JSON");
    let heads = table["heads"]
        .as_array()
        .expect("`heads` is an array")
        .iter();
    heads
        .map(|head| head["message"].as_str().expect("a line is a string").into())
        .collect()
}

/// Starts a node that has the test chain.
pub(super) fn start_with_chain(dir: &Path, name: &str, arguments: &[&str]) -> NodeProcess {
    let blocks = dir.join("blocks");
    if !blocks.exists() {
        chain(dir);
    }
    let blocks = ["--blocks", blocks.to_str().expect("the path is UTF-8")];
    NodeProcess::start(dir, name, &[&blocks, arguments].concat())
}

/// Starts a SOCKS5 proxy that stands in for Tor: it connects every host name to `target`. Returns
/// its address, and the names that it was asked for.
fn socks_proxy(target: &str) -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener
        .local_addr()
        .expect("the socket is bound")
        .to_string();
    let ((names, requested), target) = (channel(), target.to_owned());
    let serve = move |client: TcpStream| -> io::Result<()> {
        let read = |len: usize| {
            let mut bytes = vec![0; len];
            (&client).read_exact(&mut bytes).map(|()| bytes)
        };
        read(read(2)?[1].into())?;
        (&client).write_all(&[5, 0])?;
        assert_eq!(
            read(4)?,
            [5, 1, 0, 3],
            "the request must carry an unresolved name"
        );
        let _ = names.send(String::from_utf8_lossy(&read(read(1)?[0].into())?).into());
        read(2)?;
        let server = TcpStream::connect(&target)?;
        (&client).write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0])?;
        for (from, to) in [(&client, &server), (&server, &client)] {
            let (mut from, mut to) = (from.try_clone()?, to.try_clone()?);
            std::thread::spawn(move || io::copy(&mut from, &mut to));
        }
        Ok(())
    };
    std::thread::spawn(move || listener.incoming().flatten().try_for_each(serve));
    (address, requested)
}

#[test]
fn each_tor_policy_uses_the_proxy_as_specified() {
    let dir = tempfile::tempdir().unwrap();
    let server = NodeProcess::start(dir.path(), "server", &["--advertise", ONION]);
    let clearnet = server.v1().replace("127.0.0.1", "localhost");
    let (proxy, requested) = socks_proxy(&server.address);
    for (index, (policy, url, proxied, api)) in [
        ("clearnet", &*clearnet, None, "WS2POCAIT"),
        ("mixed", &clearnet, None, "WS2POTMIT"),
        ("mixed", ONION, Some("abcdefghijklmnop.onion"), "WS2POTMIT"),
        ("all", &clearnet, Some("localhost"), "WS2POTAIT"),
        (
            "tor-only",
            ONION,
            Some("abcdefghijklmnop.onion"),
            "WS2POTSIT",
        ),
    ]
    .into_iter()
    .enumerate()
    {
        let arguments = [
            "--tor-proxy",
            &proxy,
            "--tor-policy",
            policy,
            "--dial",
            url,
            "--advertise",
            ONION,
        ];
        let mut node = start_with_chain(dir.path(), &index.to_string(), &arguments);
        node.wait("connected", &json!({ "pubkey": server.key }));
        assert_eq!(
            requested.try_iter().next().as_deref(),
            proxied,
            "{policy} {url}"
        );
        let own = heads(&node)
            .into_iter()
            .find(|line| line.contains(&node.key));
        assert!(own.is_some_and(|line| line.starts_with(api)), "{policy}");
        drop(node);
        requested.try_iter().count();
    }
}

#[test]
fn address_that_the_tor_policy_forbids_and_dead_proxy_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let first_error = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_interbot-ws2p"));
        command
            .args(["--currency", "g1", "--key"])
            .arg(dir.path().join("key"))
            .args(arguments);
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stderr.take().unwrap())
            .lines()
            .map(Result::unwrap);
        let line = lines.find(|line| !line.starts_with("created")).unwrap();
        let _ = child.kill();
        child.wait().unwrap();
        line
    };
    for url in [ONION, "ws://ABC.ONION.:1"] {
        assert!(first_error(&["--dial", url]).ends_with("can be dialled only through Tor"));
    }
    let tor_only = [
        "--tor-proxy",
        "127.0.0.1:1",
        "--tor-policy",
        "tor-only",
        "--dial",
    ];
    let error = first_error(&[&tor_only[..], &["ws://example.org"]].concat());
    assert_eq!(
        error,
        "error: cannot dial ws://example.org: the Tor policy permits only onion addresses"
    );
    assert!(
        first_error(&[&tor_only[..], &[ONION]].concat())
            .contains("cannot connect to the proxy socks5://127.0.0.1:1")
    );
}

#[test]
fn head_table_is_served_over_http_despite_idle_clients() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with_chain(dir.path(), "node", &[]);
    let idle: Vec<_> = (0..100)
        .map(|_| TcpStream::connect(&node.address).unwrap())
        .collect();
    let lines = heads(&node);
    assert!(
        matches!(&lines[..], [line] if line.contains(&format!(":{}:519-", node.key))),
        "{lines:?}"
    );
    assert_eq!(
        (&idle[0]).read(&mut [0]).unwrap(),
        0,
        "the oldest idle connection was closed"
    );
}

#[test]
fn head_of_unlinked_key_is_accepted_only_if_it_is_a_member() {
    let dir = tempfile::tempdir().unwrap();
    // Nothing listens at the announced address, so the outer nodes stay linked only with the hub.
    let hidden = ["--advertise", "127.0.0.1:1"];
    let mut hub = start_with_chain(dir.path(), "hub", &[]);
    let member_key = NodeProcess::start(dir.path(), "member", &[]).key.clone();
    let dial = ["--dial", &hub.v1()];
    let arguments = [&hidden[..], &dial, &["--member", &member_key]].concat();
    let mut observer = start_with_chain(dir.path(), "observer", &arguments);
    observer.wait("connected", &json!({}));

    // The hub relays in order, so the member's HEAD arrives after that of the non-member.
    let start = |name| NodeProcess::start(dir.path(), name, &[&hidden[..], &dial].concat());
    let non_member = start("non-member");
    hub.wait("head", &json!({ "pubkey": non_member.key }));
    let _member = start("member");
    observer.wait("head", &json!({ "pubkey": member_key, "step": 2 }));
    assert!(
        heads(&observer)
            .iter()
            .all(|line| !line.contains(&non_member.key))
    );
}

#[test]
fn privileged_only_node_links_only_with_privileged_keys() {
    let dir = tempfile::tempdir().unwrap();
    let key = NodeProcess::start(dir.path(), "privileged", &[])
        .key
        .clone();
    let other = NodeProcess::start(dir.path(), "other", &[]);
    let arguments = [
        "--privileged",
        &key,
        "--privileged-only",
        "--dial",
        &other.v1(),
    ];
    let mut node = NodeProcess::start(dir.path(), "node", &arguments);
    let dial = ["--dial", &node.v1()];
    let _inbound = NodeProcess::start(dir.path(), "inbound", &dial);
    std::thread::sleep(Duration::from_secs(1));
    let _privileged = NodeProcess::start(dir.path(), "privileged", &dial);
    assert_eq!(node.wait("connected", &json!({}))["pubkey"], key);
}

#[test]
fn dash_is_refused_as_the_name_of_a_file() {
    assert_fails("--key - --peers peers", "standard input");
    assert_fails("--key key --peers -", "standard input");
    assert_fails("--key key --peers peers --blocks -", "standard input");
    assert_fails("--key key --peers peers --members -", "standard input");
}

#[test]
fn node_fails_if_it_cannot_print() {
    assert_fails("--key key --listen 127.0.0.1:0", "cannot print");
}
