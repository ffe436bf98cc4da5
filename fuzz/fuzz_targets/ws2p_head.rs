//! Fuzzes the parser for WS2P HEAD lines, in which Duniter nodes announce their latest block.
//! Checks that the parsed fields reproduce the line.
#![no_main]

use interbot_ws2p::HeadLine;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|line: &str| {
    let Some(head) = HeadLine::parse(line) else {
        return;
    };
    let HeadLine {
        api,
        version,
        pubkey,
        stamp,
        node,
        software: [name, release],
        pow_prefix,
        free_slots,
        api_conf,
    } = head;
    let rebuilt = match version {
        0 => format!("{api}:HEAD:{pubkey}:{stamp}"),
        3 => {
            let ([dials, accepts], [members, others]) = api_conf
                .zip(free_slots)
                .expect("version 3 has these fields");
            format!(
                "3:{api}:{dials}:{accepts}:{members}:{others}:{:x}:{pubkey}:{stamp}:{name}:{release}",
                node.0
            )
        }
        _ => format!("{api}:HEAD:{version}:{pubkey}:{stamp}:{node}:{name}:{release}:{pow_prefix}"),
    };
    let free_slots = free_slots
        .filter(|_| version == 2)
        .map_or_else(String::new, |[members, others]| {
            format!(":{members}:{others}")
        });
    let rest = line
        .strip_prefix(&(rebuilt + &free_slots))
        .expect("fields reproduce the line");
    assert!(
        rest.is_empty() || version == 2 && rest.starts_with(':'),
        "unexpected trailing data"
    );
});
