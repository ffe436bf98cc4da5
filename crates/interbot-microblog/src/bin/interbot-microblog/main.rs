//! The `interbot-microblog` program: a peer, or with `--serve` the rendezvous server.

mod host;
mod https;
mod names_file;
mod net;
mod serve;
mod storage;
mod timeline;

use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use clap::builder::{PathBufValueParser, TypedValueParser};
use interbot::api::{self, Error};
use interbot_microblog::{BlogKey, BlogName};
use interbot_os::files::{self, Access};
use interbot_os::random_seed;
use interbot_os::stdin::refuse_standard_input;

/// A fatal error, with a message for the user.
type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Returns a fatal error with advice for the user.
fn failure(message: impl std::fmt::Display, hint: &str) -> Failure {
    Error::new(api::ErrorKind::InvalidArgument, message)
        .with_hint(hint)
        .into()
}

/// Publishes the lines that you type, and shows the posts of the peers that you follow.
#[derive(Parser)]
#[command(version)]
struct Options {
    /// The name to register with the server.
    #[arg(long, value_parser = BlogName::new)]
    #[arg(required_unless_present_any = ["serve", "free"])]
    name: Option<BlogName>,
    /// The secret key file, created if missing. Posts are stored next to it, in FILE.records. A
    /// server stores the registered names in FILE.names.
    #[arg(long, value_name = "FILE")]
    #[arg(value_parser = PathBufValueParser::new().try_map(refuse_standard_input))]
    key: PathBuf,
    /// The server's URL, such as https://blog.example.org:8443.
    #[arg(long, value_name = "URL", required_unless_present_any = ["serve", "free"])]
    server: Option<String>,
    /// The certificates to trust for the server. With --serve, the server's own certificate,
    /// created if missing; its key is in PEM.key.
    #[arg(
        long,
        value_name = "PEM",
        default_value = "/etc/ssl/certs/ca-certificates.crt"
    )]
    #[arg(value_parser = PathBufValueParser::new().try_map(refuse_standard_input))]
    ca: PathBuf,
    /// The UDP address to bind. Port 0 picks a free port.
    #[arg(long, value_name = "IP:PORT", default_value = "0.0.0.0:0")]
    udp: SocketAddr,
    /// Publish this text at startup. May be repeated.
    #[arg(long, value_name = "TEXT")]
    post: Vec<String>,
    /// Follow this peer. May be repeated.
    #[arg(long, value_name = "PEER", value_parser = BlogName::new)]
    follow: Vec<BlogName>,
    /// How often to poll followed peers for new posts.
    #[arg(long, value_name = "SECONDS", default_value_t = 3)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    every: u64,
    /// Accept unsigned handshakes and replies even from peers that have published a key.
    #[arg(long)]
    unsigned: bool,
    /// Date posts from 1970, as some implementations expect, instead of from 2022.
    #[arg(long)]
    unix_dates: bool,
    /// Print events as JSON lines.
    #[arg(long)]
    json: bool,
    /// Run the rendezvous server, with HTTPS on this address. Requires --ca.
    #[arg(long, value_name = "HOST:PORT", requires = "ca")]
    #[arg(conflicts_with_all = ["name", "server", "post", "follow"])]
    serve: Option<String>,
    /// Free a name of the stopped server that has this --key, so that any key can register it.
    #[arg(long, value_name = "NAME", value_parser = BlogName::new)]
    #[arg(conflicts_with_all = ["name", "server", "post", "follow", "serve", "json"])]
    free: Option<BlogName>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let options = Options::parse();
    let result = match (&options.serve, &options.free) {
        (Some(address), _) => serve::run(&options, address).await,
        (None, Some(name)) => serve::free(&options, name),
        (None, None) => host::run(options).await,
    };

    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            let _ = match failure.downcast_ref::<Error>() {
                Some(error) => writeln!(std::io::stderr(), "{error:#}"),
                None => writeln!(std::io::stderr(), "error: {failure}"),
            };
            ExitCode::FAILURE
        }
    }
}

/// Reads the secret key file, or creates it with a new key.
fn read_key(path: &Path) -> Result<BlogKey, Failure> {
    let bytes = files::read_or_create_secret(path, &random_seed())
        .map_err(|error| format!("{}: {error}", path.display()))?;

    let key = bytes
        .as_slice()
        .try_into()
        .ok()
        .and_then(BlogKey::from_bytes);
    key.ok_or_else(|| {
        let message = format!(
            "{}: expected a P-256 secret key of 32 bytes",
            path.display()
        );
        failure(
            message,
            "name a file that does not exist with --key, to create a new key",
        )
    })
}

/// Creates a file. A crash leaves it complete or missing.
fn create_file(path: &Path, bytes: &[u8], access: Access) -> Result<(), Failure> {
    let written = files::write_new(path, access, |file| file.write_all(bytes));
    Ok(written.map_err(|error| format!("{}: {error}", path.display()))?)
}
