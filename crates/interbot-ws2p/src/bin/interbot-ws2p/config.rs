//! The state machine's configuration, derived from the options.

use std::net::{IpAddr, SocketAddr};

use interbot::api::{Error, ErrorKind};
use interbot_host::Address;
use interbot_ws2p::{Endpoint, EndpointV2, PubKey, Reachability, V2Config, Ws2pConfig, Ws2pId};

use crate::dialler::parse_url;
use crate::listener::V2_SEGMENT;
use crate::options::Options;

/// Returns the configuration of the node with this key, which listens on `local`.
pub(crate) fn node_config(
    options: &Options,
    key: &PubKey,
    local: Option<SocketAddr>,
) -> Result<Ws2pConfig, Error> {
    // This program runs one node per key, so a WS2PID derived from the key is unique and stable.
    let [a, b, c, d, ..] = *key.as_bytes();
    let mut config = Ws2pConfig::new(&options.currency, Ws2pId(u32::from_be_bytes([a, b, c, d])));
    config.reachability = options.reachability();
    for policy in [&mut config.inbound, &mut config.outbound] {
        policy.preferred = options.privileged.iter().copied().collect();
        policy.only_preferred = options.privileged_only;
    }

    let advertised = advertised_urls(options, local);
    for url in &advertised {
        let host = url.host();
        let port = url.port();
        let path = url.path().trim_matches('/');
        let api = if url.is_onion() { "WS2PTOR" } else { "WS2P" };
        let line = format!("{api} {} {host} {port} {path}", config.node);
        let endpoint: Endpoint = line.trim_end().parse().map_err(|_| {
            Error::new(
                ErrorKind::InvalidArgument,
                format!("{host} is not valid in a WS2P endpoint"),
            )
            .with_hint("announce an IP address, or a name that starts with a letter")
        })?;
        config.endpoints.push(endpoint);
    }

    if options.is_v2_enabled() {
        let mut v2 = V2Config::default();
        v2.endpoints = advertised
            .iter()
            .map(|url| endpoint_v2(url, v2.features))
            .collect();
        v2.dial_plaintext = options.clear;
        v2.accept_plaintext = options.clear;
        config.v2 = Some(v2);
    }
    Ok(config)
}

/// Returns the URLs of `--advertise` or, without that option, the local address.
///
/// A wildcard address cannot be dialled, and a node that hides behind Tor must not reveal its own.
fn advertised_urls(options: &Options, local: Option<SocketAddr>) -> Vec<Address> {
    let is_hidden = matches!(
        options.reachability(),
        Reachability::AllThroughTor | Reachability::TorOnly
    );
    match local {
        Some(local)
            if options.advertise.is_empty() && !is_hidden && !local.ip().is_unspecified() =>
        {
            Vec::from_iter(parse_url(&format!("ws://{local}")))
        }
        _ => options.advertise.clone(),
    }
}

/// Returns the version 2 endpoint that lies below the version 1 endpoint `url`.
fn endpoint_v2(url: &Address, api_features: u8) -> EndpointV2 {
    let tls = if url.scheme() == "wss" {
        EndpointV2::TLS
    } else {
        0
    };
    let tor = if url.is_onion() { EndpointV2::TOR } else { 0 };
    let mut endpoint = EndpointV2 {
        api: "WS2P".into(),
        version: 2,
        network_features: vec![EndpointV2::WEBSOCKET | tls | tor],
        api_features: vec![api_features],
        port: url.port(),
        path: Some(
            format!("{}/{V2_SEGMENT}", url.path().trim_matches('/'))
                .trim_start_matches('/')
                .into(),
        ),
        ..EndpointV2::default()
    };

    match url.host().parse() {
        Ok(IpAddr::V4(ip)) => endpoint.ip_v4 = Some(ip),
        Ok(IpAddr::V6(ip)) => endpoint.ip_v6 = Some(ip),
        Err(_) => endpoint.domain = Some(url.host().into()),
    }
    endpoint
}
