//! The NATS baseline: a server process, one publishing client and several subscribing clients.

use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use async_nats::jetstream::stream::{self, StorageType};
use async_nats::jetstream::{self, kv};
use async_nats::{Client, ConnectOptions};
use futures_util::StreamExt;
use tempfile::TempDir;
use tokio::sync::mpsc;

use super::delay::delayed_address;
use super::{Delivery, READ_PREFIX, Setting, System, temp_dir};

/// A running NATS server and its clients.
pub(super) struct Nats {
    author: Client,
    facts: kv::Store,
    deliveries: mpsc::UnboundedReceiver<Delivery>,
    _server: Server,
    _dir: TempDir,
}

/// A `nats-server` process that is killed on drop.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Nats {
    /// Starts a NATS server and connects the benchmark's clients to it.
    pub(super) async fn start(setting: Setting) -> Self {
        let dir = temp_dir();
        let file = |name: &str| dir.path().join(name);
        let certified = rcgen::generate_simple_self_signed(["localhost".to_owned()])
            .expect("localhost is a valid DNS name");
        std::fs::write(file("cert.pem"), certified.cert.pem())
            .expect("failed to write to the temporary directory");
        std::fs::write(file("key.pem"), certified.signing_key.serialize_pem())
            .expect("failed to write to the temporary directory");
        let address = TcpListener::bind("127.0.0.1:0")
            .and_then(|free| free.local_addr())
            .expect("failed to find a free port");
        let port = delayed_address(address, setting.delay)
            .expect("failed to start a proxy")
            .port();
        let settings = format!(
            "listen: \"{address}\"\ntls {{ cert_file: {cert:?}, key_file: {key:?} }}\njetstream {{ store_dir: {store:?} }}\n",
            cert = file("cert.pem"),
            key = file("key.pem"),
            store = file("store"),
        );
        std::fs::write(file("nats.conf"), settings)
            .expect("failed to write to the temporary directory");
        let mut server = Command::new("nats-server");
        let started = server
            .arg("-c")
            .arg(file("nats.conf"))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let server = Server(started.expect("failed to start nats-server; is it installed?"));
        let connect = async || {
            for _ in 0..100 {
                let options = ConnectOptions::new()
                    .require_tls(true)
                    .add_root_certificates(file("cert.pem"));
                match options.connect(format!("localhost:{port}")).await {
                    Ok(client) => return client,
                    Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
                }
            }
            panic!("failed to connect to nats-server");
        };
        let author = connect().await;
        // Create the bucket's stream by hand: `create_key_value` needs server 2.10, and Debian's is
        // older.
        let bucket = stream::Config {
            name: "KV_facts".into(),
            subjects: vec!["$KV.facts.>".into()],
            storage: StorageType::Memory,
            max_messages_per_subject: 1,
            num_replicas: 1,
            allow_direct: true,
            allow_rollup: true,
            ..stream::Config::default()
        };
        let jetstream = jetstream::new(author.clone());
        jetstream
            .create_stream(bucket)
            .await
            .expect("failed to create the key-value bucket");
        let facts = jetstream
            .get_key_value("facts")
            .await
            .expect("failed to open the key-value bucket");
        let (sender, deliveries) = mpsc::unbounded_channel();
        for index in 0..setting.receivers {
            let (client, sender) = (connect().await, sender.clone());
            let mut posts = client
                .subscribe("posts")
                .await
                .expect("failed to subscribe");
            if index == 0 {
                let mut calls = client.subscribe("echo").await.expect("failed to subscribe");
                let responder = client.clone();
                tokio::spawn(async move {
                    while let Some(call) = calls.next().await {
                        let reply_to = call.reply.expect("a request has a reply subject");
                        responder
                            .publish(reply_to, call.payload)
                            .await
                            .expect("failed to publish a response");
                    }
                });
                let facts = jetstream::new(client.clone())
                    .get_key_value("facts")
                    .await
                    .expect("failed to open the key-value bucket");
                let mut changes = facts
                    .watch_all()
                    .await
                    .expect("failed to watch the key-value bucket");
                let sender = sender.clone();
                tokio::spawn(async move {
                    while let Some(Ok(change)) = changes.next().await {
                        if change.key.starts_with(READ_PREFIX) {
                            assert!(matches!(facts.get(change.key).await, Ok(Some(_))));
                        }
                        let _ = sender.send(Delivery::Value);
                    }
                });
            }
            client
                .flush()
                .await
                .expect("failed to flush the subscriptions");
            tokio::spawn(async move {
                let _client = client;
                while posts.next().await.is_some() {
                    let _ = sender.send(Delivery::Post);
                }
            });
        }
        Self {
            author,
            facts,
            deliveries,
            _server: server,
            _dir: dir,
        }
    }
}

impl System for Nats {
    async fn post(&self, body: Vec<u8>) {
        self.author
            .publish("posts", body.into())
            .await
            .expect("failed to publish");
    }

    async fn put(&self, key: &str, value: Vec<u8>) {
        self.facts
            .put(key, value.into())
            .await
            .expect("failed to write a value");
    }

    async fn call(&self, number: u64) -> u64 {
        let body = number.to_be_bytes().to_vec();
        let response = self
            .author
            .request("echo", body.into())
            .await
            .expect("the echo request failed");
        u64::from_be_bytes(
            response.payload[..]
                .try_into()
                .expect("the response has 8 bytes"),
        )
    }

    async fn call_any(&self, number: u64) -> u64 {
        // A request names only its subject.
        self.call(number).await
    }

    fn deliveries(&mut self) -> &mut mpsc::UnboundedReceiver<Delivery> {
        &mut self.deliveries
    }
}
