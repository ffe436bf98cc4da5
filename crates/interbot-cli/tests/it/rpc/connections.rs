//! Concurrency, limits and the end of a connection.

use std::fs;
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::process::Stdio;

use rustix::fs::{OFlags, fcntl_getfl};
use serde_json::{Value, json};

use super::{Connection, failure, request};
use crate::support::{TestBot, wait_until};

const AN_HOUR_MS: u64 = 3_600_000;

#[test]
fn slow_request_delays_neither_responses_nor_events() {
    let bot = TestBot::create("ann");
    let mut connection = Connection::open(&bot);
    connection.send("slow", "sleep", json!({ "duration_ms": AN_HOUR_MS }));
    connection.call(1, "watch", json!({ "namespace": "n" }));
    Connection::open(&bot).call(
        1,
        "put",
        json!({ "namespace": "n", "key": "k", "value": 5 }),
    );
    assert_eq!(connection.read()["params"]["event"]["entry"]["value"], 5);

    connection.write(r#"{"jsonrpc":"2.0","method":"cancel","params":{"request":"slow"}}"#);
    assert_eq!(
        failure(&connection.read()),
        json!(["slow", -32000, "cancelled"])
    );
}

#[test]
fn closed_connection_releases_only_its_own_commands_and_claims() {
    let bot = TestBot::create("ann");
    let (mut first, mut second) = (Connection::open(&bot), Connection::open(&bot));
    let claim = json!({ "group": "g", "key": "k", "lease_ms": AN_HOUR_MS });
    first.call(1, "register_command", json!({ "name": "gone" }));
    assert_eq!(first.call(2, "claim", claim.clone())["is_won"], true);
    second.call(1, "register_command", json!({ "name": "kept" }));
    // This is the id of the first connection's claim.
    second.call(3, "cancel", json!({ "request": 2 }));
    first.call(3, "ready", json!({}));

    drop(first);
    wait_until(|| {
        let member = second.call(2, "member", json!({ "member": "ann" }));
        member["commands"] == json!([{ "name": "kept", "help": "" }])
    });
    assert_eq!(second.call(4, "claim", claim)["is_won"], true);
}

#[test]
fn client_that_never_reads_lags_without_delaying_others() {
    const WRITES: u64 = 400;
    let bot = TestBot::create("ann");
    let (mut stalled, mut writer) = (Connection::open(&bot), Connection::open(&bot));
    stalled.call(1, "watch", json!({ "namespace": "n" }));
    let put = json!({ "namespace": "n", "key": "k", "value": "x".repeat(65_000) });
    for id in 0..WRITES {
        let mut put = put.clone();
        put["key"] = format!("k{id}").into();
        writer.call(id, "put", put);
    }

    let (mut received, mut dropped) = (0, 0);
    while received + dropped < WRITES {
        match stalled.read()["params"]["event"]["count"].as_u64() {
            Some(count) => dropped += count,
            None => received += 1,
        }
    }
    assert!(
        dropped > 0 && received + dropped == WRITES,
        "{received} and {dropped}"
    );
}

#[test]
fn full_connection_refuses_requests_but_not_cancel() {
    let bot = TestBot::create("ann");
    let mut connection = Connection::open(&bot);
    // Padding makes each request count as 4 MiB of the connection's 64 MiB.
    for id in 0..16 {
        let line = request(id, "sleep", json!({ "duration_ms": AN_HOUR_MS })).to_string();
        connection.write(line.clone() + &" ".repeat((4 << 20) - line.len()));
    }
    assert_eq!(
        failure(&connection.exchange(16, "ready", json!({}))),
        json!([16, -32000, "busy"])
    );
    connection.write(r#"{"jsonrpc":"2.0","method":"cancel","params":{"request":0}}"#);
    assert_eq!(failure(&connection.read()), json!([0, -32000, "cancelled"]));
    connection.call(17, "ready", json!({}));
}

#[test]
fn connection_beyond_the_limit_is_refused_until_another_closes() {
    let bot = TestBot::create("ann");
    let mut connections: Vec<_> = (0..128).map(|_| Connection::open(&bot)).collect();
    assert_eq!(
        Connection::dial(&bot).read()["params"]["error"]["kind"],
        "busy"
    );
    connections.pop();
    wait_until(|| Connection::dial(&bot).read()["method"] == "started");
}

#[test]
fn end_of_standard_input_completes_requests_and_stops_the_bot() {
    let bot = TestBot::new();
    let mut parent = Connection::spawn(&bot, "create --rpc --no-listen");
    assert_eq!(parent.read()["method"], "started");
    let mut other = Connection::open(&bot);
    parent.send(
        1,
        "increment",
        json!({ "namespace": "n", "key": "k", "amount": 3 }),
    );
    parent.output.shutdown(Shutdown::Write).unwrap();

    assert_eq!(parent.read()["result"], 3);
    let stopped = json!({ "jsonrpc": "2.0", "method": "stopped", "params": { "error": null } });
    for connection in [&mut parent, &mut other] {
        assert_eq!(
            [connection.read(), connection.read()],
            [stopped.clone(), Value::Null]
        );
    }
    assert!(parent.child.as_mut().unwrap().wait().unwrap().success());
}

#[test]
#[cfg(target_os = "linux")]
fn bot_with_a_parent_has_no_thread_for_standard_io_or_tasks() {
    let bot = TestBot::new();
    let mut parent = Connection::spawn(&bot, "create --rpc --no-listen");
    assert_eq!(parent.read()["method"], "started");
    parent.call(1, "ready", json!({}));
    let tasks = format!("/proc/{}/task", parent.child.as_ref().unwrap().id());
    // The main thread, the storage and the log remain once the blocking pool is idle.
    wait_until(|| fs::read_dir(&tasks).unwrap().count() == 3);
}

#[test]
fn standard_io_blocks_if_it_is_shared_with_standard_error_and_after_the_end() {
    for is_shared in [false, true] {
        let (bot, (ours, theirs)) = (TestBot::new(), UnixStream::pair().unwrap());
        let stream = || Stdio::from(OwnedFd::from(theirs.try_clone().unwrap()));
        let is_blocking = || !fcntl_getfl(&theirs).unwrap().contains(OFlags::NONBLOCK);
        let mut command = bot.command("create --rpc --no-listen");
        let errors = if is_shared { stream() } else { Stdio::null() };
        command.stdin(stream()).stdout(stream()).stderr(errors);
        let mut parent = Connection::new(ours, Some(command.spawn().unwrap()));
        assert_eq!(parent.read()["method"], "started");
        parent.call(1, "ready", json!({}));
        assert_eq!(is_blocking(), is_shared);
        parent.output.shutdown(Shutdown::Write).unwrap();
        assert!(parent.child.as_mut().unwrap().wait().unwrap().success());
        assert!(is_blocking());
    }
}

#[test]
fn only_a_bot_with_a_parent_starts_without_a_control_socket() {
    let bot = TestBot::new();
    fs::create_dir_all(bot.path("bot/control.sock/occupied")).unwrap();
    bot.fails("create --no-listen", 1, "control.sock");
    let mut parent = Connection::spawn(&bot, "create --rpc --no-listen");
    assert_eq!(parent.read()["method"], "started");
    parent.call(1, "ready", json!({}));
}

#[test]
fn failed_start_is_reported_on_standard_output() {
    let bot = TestBot::new();
    let message = Connection::spawn(&bot, "run --rpc --no-listen").read();
    assert_eq!(message["method"], "stopped");
    assert_eq!(message["params"]["error"]["kind"], "no_community");
}

#[test]
#[cfg(target_os = "linux")]
fn control_socket_with_long_path_works_and_is_private() {
    let (mut bot, dir) = (TestBot::new(), "d".repeat(150));
    bot.start(&format!("create --no-listen --data-dir {dir}"));
    bot.run(&format!("members --data-dir {dir}"));
    let socket = fs::metadata(bot.path(&dir).join("control.sock")).unwrap();
    assert_eq!(socket.permissions().mode() & 0o777, 0o600);
}
