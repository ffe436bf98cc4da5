//! Command-line options, and the files that they name.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{ArgGroup, Parser, ValueEnum};
use hyper::Uri;
use interbot::Identity;
use interbot::api::{Error, ErrorKind};
use interbot::crypto::RustCrypto;
use interbot_host::Address;
use interbot_os::{files, random_seed};
use interbot_ws2p::{Document, DocumentKind, PubKey, Reachability, format_pubsec, parse_pubsec};
use zeroize::Zeroizing;

use crate::dialler::parse_url;

/// Runs a node of WS2P, the peer-to-peer protocol of Duniter.
#[derive(Parser)]
#[command(version)]
#[command(group(ArgGroup::new("links").args(["listen", "dial", "dial_v2", "peers"]).required(true).multiple(true)))]
pub(crate) struct Options {
    /// The node's key, in Duniter's PubSec format. It is created if the file does not exist.
    #[arg(long, value_name = "FILE")]
    #[arg(value_parser = PathBufValueParser::new().try_map(refuse_dash))]
    key: PathBuf,
    /// The currency, such as g1 or g1-test.
    #[arg(long, value_name = "NAME")]
    pub(crate) currency: String,
    /// Accept links, and serve /network/ws2p/heads over HTTP. Port 0 selects a free port.
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) listen: Option<SocketAddr>,
    /// Announce this address instead of that of --listen, such as ws://NAME.onion:20900 or
    /// wss://example.org/ws2p. May be repeated.
    #[arg(long, value_name = "URL", requires = "listen", value_parser = parse_advertised)]
    pub(crate) advertise: Vec<Address>,
    /// Maintain a version 1 link to this node, and trust its blocks. May be repeated.
    #[arg(long, value_name = "URL", value_parser = parse_dialled)]
    pub(crate) dial: Vec<String>,
    /// Dial the peers in this file, which has one signed JSON peer document per line, and save the
    /// known peers to it. A missing file counts as empty. The peers' blocks are accepted only if
    /// a member has issued them.
    #[arg(long, value_name = "FILE")]
    #[arg(value_parser = PathBufValueParser::new().try_map(refuse_dash))]
    pub(crate) peers: Option<PathBuf>,
    /// Load the initial chain from this file, with one JSON block per line.
    #[arg(long, value_name = "FILE")]
    #[arg(value_parser = PathBufValueParser::new().try_map(refuse_dash))]
    blocks: Option<PathBuf>,
    /// Print events as JSON lines.
    #[arg(long)]
    pub(crate) json: bool,

    /// Treat this key as a member's, in addition to the issuers in --blocks. Members have
    /// priority for links, and their blocks and HEADs are relayed. May be repeated.
    #[arg(long, value_name = "KEY", help_heading = "Peers")]
    member: Vec<PubKey>,
    /// Read further members' keys from this file, one per line.
    #[arg(long, value_name = "FILE", help_heading = "Peers")]
    #[arg(value_parser = PathBufValueParser::new().try_map(refuse_dash))]
    members: Option<PathBuf>,
    /// Give this key priority over members for links. May be repeated.
    #[arg(long, value_name = "KEY", help_heading = "Peers")]
    pub(crate) privileged: Vec<PubKey>,
    /// Link only with privileged keys. Anybody may still download the chain.
    #[arg(long, requires = "privileged", help_heading = "Peers")]
    pub(crate) privileged_only: bool,

    /// The address of Tor's SOCKS5 proxy, usually 127.0.0.1:9050.
    #[arg(long, value_name = "IP:PORT", help_heading = "Tor")]
    pub(crate) tor_proxy: Option<SocketAddr>,
    /// Which endpoints to dial, and how. Defaults to `mixed` with a proxy, and `clearnet` without.
    #[arg(
        long,
        value_name = "POLICY",
        requires = "tor_proxy",
        help_heading = "Tor"
    )]
    tor_policy: Option<TorPolicy>,

    /// Also accept version 2 links, at the path /v2. Their transport, PKSTL, repeats its nonce,
    /// and so hides nothing from an eavesdropper.
    #[arg(long, help_heading = "Version 2 (experimental)")]
    v2: bool,
    /// Trust and download this node's chain, then maintain a version 2 link. Implies --v2.
    #[arg(long, value_name = "URL", value_parser = parse_dialled)]
    #[arg(help_heading = "Version 2 (experimental)")]
    pub(crate) dial_v2: Vec<String>,
    /// Dial version 2 without PKSTL, as Dunitrust requires, and accept such links.
    #[arg(long, help_heading = "Version 2 (experimental)")]
    pub(crate) clear: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum TorPolicy {
    /// Dial no Tor endpoints (OCA).
    Clearnet,
    /// Dial Tor endpoints through Tor, and the others directly (OTM).
    Mixed,
    /// Dial all endpoints through Tor (OTA).
    All,
    /// Dial only Tor endpoints (OTS).
    TorOnly,
}

/// Refuses `-`, by which a user means standard input, and not a new file of that name.
fn refuse_dash(path: PathBuf) -> Result<PathBuf, &'static str> {
    if path == Path::new("-") {
        return Err("`-` does not stand for standard input here; name a file");
    }
    Ok(path)
}

fn parse_dialled(url: &str) -> Result<String, String> {
    parse_url(url).map(|_| url.into())
}

/// Parses a URL or a bare `HOST:PORT`, which a version 1 endpoint must be able to express (WS-4).
fn parse_advertised(text: &str) -> Result<Address, String> {
    let port = text.parse::<Uri>().ok().and_then(|uri| uri.port_u16());
    let scheme = if port == Some(443) { "wss" } else { "ws" };
    let url = if text.contains("://") {
        text.into()
    } else {
        format!("{scheme}://{text}")
    };
    let url = parse_url(&url)?;
    if (url.scheme() == "wss") != (url.port() == 443) {
        return Err("peers use wss:// on port 443, and ws:// on all other ports".into());
    }
    Ok(url)
}

pub(crate) fn invalid_file(path: &Path, reason: impl Display) -> Error {
    Error::new(ErrorKind::InvalidArgument, reason).context(path.display())
}

/// Parses each line of a file, except blank ones.
fn read_lines<T, E: Display>(
    path: Option<&Path>,
    parse: impl Fn(&str) -> Result<T, E>,
) -> Result<Vec<T>, Error> {
    let Some(path) = path else {
        return Ok(Vec::new());
    };
    let text = fs::read_to_string(path).map_err(|error| invalid_file(path, error))?;
    let lines = text
        .lines()
        .map(str::trim)
        .zip(1..)
        .filter(|(line, _)| !line.is_empty());
    let parse = |(line, number): (&str, u64)| {
        parse(line).map_err(|error| invalid_file(path, format!("line {number}: {error}")))
    };
    lines.map(parse).collect()
}

impl Options {
    pub(crate) fn is_v2_enabled(&self) -> bool {
        self.v2 || !self.dial_v2.is_empty()
    }

    pub(crate) fn reachability(&self) -> Reachability {
        match (self.tor_policy, self.tor_proxy) {
            (Some(TorPolicy::Clearnet), _) | (None, None) => Reachability::Clearnet,
            (Some(TorPolicy::Mixed), _) | (None, Some(_)) => Reachability::Mixed,
            (Some(TorPolicy::All), _) => Reachability::AllThroughTor,
            (Some(TorPolicy::TorOnly), _) => Reachability::TorOnly,
        }
    }

    /// Reads the key file or, if there is none, creates it with a new key.
    pub(crate) fn identity(&self) -> Result<Identity, Error> {
        let new = format_pubsec(&Identity::from_seed(random_seed()));
        let stored = files::read_or_create_secret(&self.key, new.as_bytes());
        let stored = Zeroizing::new(stored.map_err(|error| invalid_file(&self.key, error))?);
        if *stored == new.as_bytes() {
            eprintln!("created a new key in {}", self.key.display());
        }

        parse_pubsec(&String::from_utf8_lossy(&stored)).map_err(|error| {
            invalid_file(&self.key, error).with_hint("name a new file to create a key")
        })
    }

    pub(crate) fn members(&self) -> Result<BTreeSet<PubKey>, Error> {
        let listed = read_lines(self.members.as_deref(), str::parse::<PubKey>)?;
        Ok(self.member.iter().copied().chain(listed).collect())
    }

    pub(crate) fn blocks(&self) -> Result<Vec<Document>, Error> {
        read_lines(self.blocks.as_deref(), |line| {
            Document::from_json(DocumentKind::Block, line, &self.currency, &RustCrypto)
        })
    }
}
