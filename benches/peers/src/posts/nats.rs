//! The NATS baseline: a server process and several clients.

use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use async_nats::jetstream::stream::{self, StorageType};
use async_nats::jetstream::{self, kv};
use async_nats::{Client, ConnectOptions};
use futures_util::StreamExt;
use tempfile::TempDir;
use tokio::sync::mpsc;

use super::delay::Wire;
use super::{Broadcast, Delivery, READ_PREFIX, Services, Setting, temp_dir, wait_until_connected};

/// The name of the file with the server's self-signed certificate.
const CERTIFICATE: &str = "cert.pem";

/// A running NATS server and its clients.
pub(super) struct Nats {
    clients: Vec<Client>,
    /// The first client's handle to the key-value store.
    facts: kv::Store,
    deliveries: mpsc::UnboundedReceiver<Delivery>,
    wire: Wire,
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

impl Server {
    /// Starts a server whose files are in `dir`. Returns it with the port at which it is reached
    /// over `wire`.
    fn start(dir: &Path, wire: &Wire) -> (Self, u16) {
        let write = |name: &str, contents: String| {
            let path = dir.join(name);
            std::fs::write(&path, contents).expect("failed to write to the temporary directory");
            path
        };

        let certified = rcgen::generate_simple_self_signed(["localhost".to_owned()])
            .expect("localhost is a valid DNS name");
        let cert = write(CERTIFICATE, certified.cert.pem());
        let key = write("key.pem", certified.signing_key.serialize_pem());

        let address = TcpListener::bind("127.0.0.1:0")
            .and_then(|free| free.local_addr())
            .expect("failed to find a free port");
        let store = dir.join("store");
        let settings = format!(
            "listen: \"{address}\"\n\
             tls {{ cert_file: {cert:?}, key_file: {key:?} }}\n\
             jetstream {{ store_dir: {store:?} }}\n"
        );

        let child = Command::new("nats-server")
            .arg("-c")
            .arg(write("nats.conf", settings))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("failed to start nats-server; is it installed?");
        let server = Self(child);
        let delayed = wire.address_of(address).expect("failed to start a proxy");
        (server, delayed.port())
    }
}

/// Connects a client, and retries while the server starts.
async fn connect(dir: &Path, port: u16) -> Client {
    for _ in 0..100 {
        // As in the other systems, an author does not receive its own posts.
        let options = ConnectOptions::new()
            .no_echo()
            .require_tls(true)
            .add_root_certificates(dir.join(CERTIFICATE));
        match options.connect(format!("localhost:{port}")).await {
            Ok(client) => return client,
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
    panic!("failed to connect to nats-server");
}

/// Creates the bucket's stream by hand. `create_key_value` needs server 2.10, which Debian lacks.
async fn create_bucket(client: &Client) {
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
    jetstream::new(client.clone())
        .create_stream(bucket)
        .await
        .expect("failed to create the key-value bucket");
}

async fn open_bucket(client: &Client) -> kv::Store {
    jetstream::new(client.clone())
        .get_key_value("facts")
        .await
        .expect("failed to open the key-value bucket")
}

async fn answer_calls(client: Client) {
    let mut calls = client.subscribe("echo").await.expect("failed to subscribe");
    tokio::spawn(async move {
        while let Some(call) = calls.next().await {
            let reply_to = call.reply.expect("a request has a reply subject");
            client
                .publish(reply_to, call.payload)
                .await
                .expect("failed to publish a response");
        }
    });
}

/// Reports each value that `client` receives, after reading it if its key asks for that.
async fn report_values(client: &Client, deliveries: mpsc::UnboundedSender<Delivery>) {
    let facts = open_bucket(client).await;
    let mut changes = facts
        .watch_all()
        .await
        .expect("failed to watch the key-value bucket");
    tokio::spawn(async move {
        while let Some(Ok(change)) = changes.next().await {
            if change.key.starts_with(READ_PREFIX) {
                assert!(matches!(facts.get(change.key).await, Ok(Some(_))));
            }
            let _ = deliveries.send(Delivery::Value);
        }
    });
}

/// Reports each post that `client` receives from another.
async fn report_posts(client: &Client, deliveries: mpsc::UnboundedSender<Delivery>) {
    let mut posts = client
        .subscribe("posts")
        .await
        .expect("failed to subscribe");
    tokio::spawn(async move {
        while posts.next().await.is_some() {
            let _ = deliveries.send(Delivery::Post);
        }
    });
}

impl Nats {
    /// Starts a NATS server and connects the benchmark's clients to it.
    pub(super) async fn start(setting: Setting) -> Self {
        let wire = Wire::new(setting.delay);
        let dir = temp_dir();
        let (server, port) = Server::start(dir.path(), &wire);

        let (sender, deliveries) = mpsc::unbounded_channel();
        let mut clients = Vec::new();
        for _ in 0..setting.nodes {
            let client = connect(dir.path(), port).await;
            report_posts(&client, sender.clone()).await;
            clients.push(client);
        }

        create_bucket(&clients[0]).await;
        answer_calls(clients[1].clone()).await;
        report_values(&clients[1], sender).await;

        let mut nats = Self {
            facts: open_bucket(&clients[0]).await,
            clients,
            deliveries,
            wire,
            _server: server,
            _dir: dir,
        };
        wait_until_connected(&mut nats, setting).await;
        nats
    }
}

impl Broadcast for Nats {
    async fn post(&self, author: usize, body: Vec<u8>) {
        self.clients[author]
            .publish("posts", body.into())
            .await
            .expect("failed to publish");
    }

    fn deliveries(&mut self) -> &mut mpsc::UnboundedReceiver<Delivery> {
        &mut self.deliveries
    }

    fn wire(&self) -> &Wire {
        &self.wire
    }
}

impl Services for Nats {
    async fn put(&self, key: &str, value: Vec<u8>) {
        self.facts
            .put(key, value.into())
            .await
            .expect("failed to write a value");
    }

    async fn call(&self, number: u64) -> u64 {
        let body = number.to_be_bytes().to_vec();
        let response = self.clients[0]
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
}
