//! A micro-blog over UDP: what you type, others read who follow you. With `--serve`, the rendezvous server at which they find each other.

mod host;
mod https;
mod net;
mod rendezvous;
mod serve;
mod storage;
mod timeline;

use std::io::{ErrorKind, Write};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use interbot_microblog::{BlogKey, BlogName};

/// Why the program ends, in words for people.
type Failure = Box<dyn std::error::Error>;

/// Publishes what you type, and shows what those write whom you follow.
#[derive(Parser)]
struct Options {
    /// Your name on the server.
    #[arg(long, value_parser = BlogName::new, required_unless_present = "serve")]
    name: Option<BlogName>,
    /// The file with your secret key; it is made if there is none. What was written and read stands beside it, in FILE.records.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// The server's address, like https://blog.example.org:8443.
    #[arg(long, value_name = "URL", required_unless_present = "serve")]
    server: Option<String>,
    /// Certificates that the server may have. With --serve its own, which is made if there is none; its key is FILE.key.
    #[arg(
        long,
        value_name = "PEM",
        default_value = "/etc/ssl/certs/ca-certificates.crt"
    )]
    ca: PathBuf,
    /// Where to take datagrams; port 0 is any that is free.
    #[arg(long, value_name = "IP:PORT", default_value = "0.0.0.0:0")]
    udp: SocketAddr,
    /// Publish this at the start; may be repeated.
    #[arg(long, value_name = "TEXT")]
    post: Vec<String>,
    /// Follow somebody; may be repeated.
    #[arg(long, value_name = "PEER", value_parser = BlogName::new)]
    follow: Vec<BlogName>,
    /// How often to ask those you follow for news.
    #[arg(long, value_name = "SECONDS", default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..))]
    every: u64,
    /// Take answers without a signature even from those who have a key.
    #[arg(long)]
    unsigned: bool,
    /// Date your messages from 1970, as some programs read them, and not from 2022.
    #[arg(long)]
    unix_dates: bool,
    /// Write one JSON object a line, for programs.
    #[arg(long)]
    json: bool,
    /// Be the server, at this address for HTTPS.
    #[arg(long, value_name = "HOST:PORT", conflicts_with_all = ["name", "server", "post", "follow"])]
    serve: Option<String>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let options = Options::parse();
    let result = match options.serve.clone() {
        Some(address) => serve::run(&options, &address).await,
        None => host::run(options).await,
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            let _ = writeln!(std::io::stderr(), "error: {failure}");
            ExitCode::FAILURE
        }
    }
}

/// Reads a secret key, or makes one that only its owner can read.
fn read_key(path: &Path) -> Result<BlogKey, Failure> {
    let bytes = match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let bytes = random()?;
            write_secret(path, &bytes)?;
            bytes.to_vec()
        }
        bytes => bytes.map_err(|error| format!("{}: {error}", path.display()))?,
    };
    let key = bytes
        .as_slice()
        .try_into()
        .ok()
        .and_then(BlogKey::from_bytes);
    Ok(key.ok_or_else(|| format!("{} is no key: a key has 32 bytes", path.display()))?)
}

/// Writes a new file that only its owner can read.
fn write_secret(path: &Path, bytes: &[u8]) -> Result<(), Failure> {
    let file = std::fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path);
    let written = file.and_then(|mut file| file.write_all(bytes).and_then(|()| file.sync_all()));
    Ok(written.map_err(|error| format!("{}: {error}", path.display()))?)
}

fn random() -> Result<[u8; 32], Failure> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes)
        .map_err(|error| format!("the system has no random numbers: {error}"))?;
    Ok(bytes)
}
