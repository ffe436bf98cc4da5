//! Fuzzes the parser for endpoints (advertised network addresses) in WS2P, Duniter's peer-to-peer
//! protocol.
//!
//! Checks that endpoints round-trip, and that their URLs contain no control characters.
#![no_main]

use interbot_ws2p::Endpoint;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|line: &str| {
    if let Ok(endpoint) = line.parse::<Endpoint>() {
        assert_eq!(endpoint.to_string().parse().as_ref(), Ok(&endpoint));
        let url = endpoint.url();
        assert!(
            url.starts_with("ws") && !url.contains(char::is_control),
            "{url}"
        );
    }
});
