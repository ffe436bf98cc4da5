//! Links over WebSocket, and inconsistent network settings.

use interbot::prelude::*;
use interbot_host::transport::BuiltinTransport;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::start::assert_refused;
use crate::support::*;

#[tokio::test]
async fn tcp_only_and_websocket_only_members_sync_through_a_hub_with_both_listeners() {
    let dirs = Dirs::new();
    let hub = start(dirs.bot("hub").listen("ws://127.0.0.1:0/bot").create()).await;
    let mut leaves = Vec::new();
    for (name, disabled) in [
        ("ws", BuiltinTransport::Tcp),
        ("tcp", BuiltinTransport::WebSocket),
    ] {
        let builder = dirs.client(name).disable_transport(disabled);
        let leaf = start(builder.join(invite_learner(&hub).await)).await;
        let transport = eventually(async || leaf.peers().await.unwrap().pop()?.transport).await;
        assert_eq!(transport, name);
        leaves.push(leaf);
    }
    for (from, to, key) in [(0, 1, "up"), (1, 0, "down")] {
        let value = key.repeat(15_000);
        put(&leaves[from], key, &value).await;
        assert_replicated(&leaves[to], key, &value).await;
    }
}

#[tokio::test]
async fn plain_request_or_wrong_path_gets_a_status_that_explains_it() {
    let dirs = Dirs::new();
    let ann = start(dirs.client("ann").listen("ws://127.0.0.1:0/bot").create()).await;
    let url = address(&ann).await;
    let mut stream = TcpStream::connect(&url["ws://".len()..url.len() - "/bot".len()])
        .await
        .unwrap();
    stream
        .write_all(b"GET /bot HTTP/1.1\r\nHost: a\r\n\r\n")
        .await
        .unwrap();
    let mut response = String::new();
    soon(stream.read_to_string(&mut response)).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 426"), "{response}");
    ann.stop().await.unwrap();

    let ann = dirs.client("ann").listen(&url).advertise(format!("{url}s"));
    let ann = start(ann).await;
    let bob = dirs.client("bob").join(invite(&ann).await);
    assert_join_reports(bob, &format!("{url}s: the web server responded with 404")).await;
}

#[tokio::test]
async fn opening_handshake_has_the_host_name_and_not_the_name_of_the_software() {
    for scheme in ["ws", "wss"] {
        let (dirs, observer) = (Dirs::new(), TcpListener::bind(LOOPBACK).await.unwrap());
        let url = format!(
            "{scheme}://localhost:{}",
            observer.local_addr().unwrap().port()
        );
        let ann = dirs.client("ann").listen("ws://127.0.0.1:0").advertise(url);
        assert_first_bytes_name_only_localhost(&dirs, ann, observer).await;
    }
}

#[tokio::test]
async fn inconsistent_network_settings_are_refused_and_create_nothing() {
    let dirs = Dirs::new();
    let bot = || dirs.client("ann").create();
    let wss = || bot().listen("wss://127.0.0.1:0");
    let garbage = dirs.path("garbage.pem");
    std::fs::write(&garbage, "garbage").unwrap();
    let custom = |_: &interbot::Identity| async {
        Ok(interbot_host::transport::TcpTransport::bind(LOOPBACK).unwrap())
    };
    for (builder, culprit) in [
        (bot().listen("udp://127.0.0.1:0"), "udp://127.0.0.1:0"),
        (bot().advertise("http://a.test"), "http://a.test"),
        (
            bot().listen(LOOPBACK).advertise("wss://a.test"),
            "wss://a.test",
        ),
        (
            bot().listen("ws://127.0.0.1:0").advertise("a.test:1"),
            "a.test:1",
        ),
        (
            bot()
                .listen(LOOPBACK)
                .disable_transport(BuiltinTransport::Tcp),
            "tcp://",
        ),
        (wss(), "advertised"),
        (wss().advertise("wss://a.test"), "certificate"),
        (
            wss()
                .advertise("wss://a.test")
                .tls_certificate("gone.pem", &garbage),
            "gone.pem",
        ),
        (
            wss()
                .advertise("wss://a.test")
                .tls_certificate(&garbage, &garbage),
            "garbage.pem",
        ),
        (
            bot()
                .proxy("socks5://a.test:1".parse().unwrap())
                .transport(custom),
            "proxy",
        ),
    ] {
        assert_refused(builder, ErrorKind::InvalidArgument, culprit).await;
    }
    assert!(!dirs.path("ann").exists());
}
