//! Proxies, `wss://`, and what `doctor` says about reachability.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::Stdio;

use serde_json::Value;

use crate::socks::{PASSWORD, SocksServer};
use crate::support::{Process, TestBot, wait_for, wait_until};

/// Returns an `IP:PORT` that is free, for a listener whose address is not advertised.
fn free_address() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.local_addr().unwrap().to_string()
}

#[track_caller]
fn assert_doctor_says(bot: &TestBot, expected: &str) {
    let report = String::from_utf8(bot.command("doctor").output().unwrap().stdout).unwrap();
    assert!(
        report.contains(expected) && !report.contains(PASSWORD),
        "{report}"
    );
}

/// Starts a founder that is reachable only through `proxy`, at `url` with the host `NAME.onion`.
fn create_onion(name: &str, url: &str, proxy: &SocksServer) -> TestBot {
    let (mut bot, address) = (TestBot::new(), free_address());
    let scheme = url.split_once("://").unwrap().0;
    proxy.route(&format!("{name}.onion"), &address);
    bot.start(&format!(
        "create --name {name} --listen {scheme}://{address} --advertise {url} --proxy {}",
        proxy.url()
    ));
    bot
}

#[test]
fn bot_with_a_proxy_joins_and_migrates_through_it_and_reveals_no_address_or_password() {
    let proxy = SocksServer::start();
    let ann = create_onion("ann", "tcp://ann.onion:7700", &proxy);
    let cleo = create_onion("cleo", "ws://cleo.onion/bot", &proxy);
    assert_doctor_says(&ann, "tcp://ann.onion:7700: this bot answers there");

    let (mut bob, invitation) = (TestBot::new(), ann.run("invite --role learner"));
    bob.start(&format!(
        "join {invitation} --listen 0.0.0.0:0 --proxy {}",
        proxy.url()
    ));
    bob.run("ready --timeout 90s");
    bob.stop();

    // The proxy was saved, in a file that other users cannot read.
    let mode = bob
        .path("bot/config.toml")
        .metadata()
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o077, 0);
    assert!(!bob.run("systemd-unit --user nobody").contains(PASSWORD));
    let mut process = Process::spawn(bob.command("--json run").env("RUST_LOG", "trace"));
    assert_eq!(
        process.first_json()["status"]["addresses"],
        serde_json::json!([])
    );
    assert_doctor_says(&bob, &format!("go through socks5://{}", proxy.address));
    bob.run(&format!("migrate {}", cleo.run("invite --role learner")));
    cleo.run("put facts milk cold");
    wait_until(|| bob.try_run("get facts milk").is_some());
    // Leaving the old community has needed the proxy too.
    wait_until(|| ann.json("status")["members"] == 1);
    assert!(!(process.stdout() + &process.stderr()).contains(PASSWORD));
}

#[test]
fn failed_dial_of_an_onion_address_names_the_address_and_the_cause() {
    let (proxy, empty, down) = (SocksServer::start(), SocksServer::start(), free_address());
    let ann = create_onion("ann", "tcp://ann.onion:7700", &proxy);
    let invitation = ann.run("invite");
    proxy.route("ann.onion", &down);
    for (option, cause) in [
        (
            format!("--proxy {}", proxy.url()),
            format!("the proxy socks5://{} reports a nonstandard", proxy.address),
        ),
        (
            String::new(),
            "an onion address can be dialled only through a Tor proxy".into(),
        ),
        (
            format!("--proxy socks5://{down}"),
            format!("cannot connect to the proxy socks5://{down}"),
        ),
        (
            format!("--proxy socks5://ann:wrong@{}", proxy.address),
            format!(
                "the proxy socks5://{} refuses the user name or password",
                proxy.address
            ),
        ),
        (
            format!("--proxy {}", empty.url()),
            format!(
                "the proxy socks5://{} reports: Host unreachable",
                empty.address
            ),
        ),
    ] {
        let mut bob = TestBot::new();
        bob.start(&format!("join {invitation} --no-listen {option}"));
        let expected = format!("tcp://ann.onion:7700: {cause}");
        wait_until(|| bob.json("status").to_string().contains(&expected));
    }
}

#[test]
fn mistaken_network_options_are_explained_without_the_password() {
    let bot = TestBot::new();
    bot.write(
        "bad.toml",
        format!("\nproxy = 'socks5://ann:{PASSWORD}@a:1"),
    );
    for (options, expected) in [
        (
            &*format!("--proxy http://ann:{PASSWORD}@a:1"),
            "socks5://HOST:PORT",
        ),
        ("--config bad.toml", "bad.toml:2: "),
        ("--proxy socks5://a:1 --transports tcp,iroh", "UDP"),
        ("--transports udp", "tcp, ws, iroh"),
        ("--transports ws --listen 127.0.0.1:0", "tcp://"),
        ("--listen wss://127.0.0.1:0", "--tls-cert"),
        ("--listen example.org:7700", "example.org:7700"),
        (
            "--advertise https://example.org/bot",
            "https://example.org/bot",
        ),
    ] {
        let mut process = bot.spawn(&format!("create {options}"));
        let (status, stderr) = (process.wait(), process.stderr());
        let is_explained = stderr.contains(expected) && !stderr.contains(PASSWORD);
        assert!(status == Some(2) && is_explained, "{options}: {stderr}");
    }
    assert!(!bot.path("bot").exists());
}

/// Starts `bot` with the command `line`, stops it, and returns the proxy that it has used.
#[track_caller]
fn proxy_of_start(bot: &TestBot, line: &str) -> Value {
    let mut process = Process::spawn(bot.command(line).stdin(Stdio::piped()));
    let report = wait_for(|| bot.try_run("--json rpc check_reachability"));
    bot.run("stop");
    process.wait();
    serde_json::from_str::<Value>(&report).unwrap()["proxy"].take()
}

#[test]
fn first_proxy_applies_until_the_owner_deletes_it() {
    const FIRST: &str = "socks5://127.0.0.1:1";
    const OTHER: &str = "socks5://127.0.0.1:2";
    for line in ["run", "create --rpc --embedded", "run --config other.toml"] {
        let mut bot = TestBot::create("ann");
        bot.stop();
        bot.write("bot/config.toml", "no-listen = true # by hand");
        bot.write("other.toml", "no-listen = true");
        proxy_of_start(&bot, &format!("{line} --proxy {FIRST}"));
        assert_eq!(
            proxy_of_start(&bot, &format!("{line} --proxy {OTHER}")),
            OTHER
        );
        assert_eq!(proxy_of_start(&bot, line), FIRST, "{line}");

        bot.run("backup bot.backup");
        fs::remove_dir_all(bot.path("bot")).unwrap();
        bot.run("restore bot.backup");
        assert_eq!(proxy_of_start(&bot, "run"), FIRST, "{line}");

        let saved = fs::read_to_string(bot.path("bot/config.toml")).unwrap();
        let (_, rest) = saved.split_once('\n').unwrap();
        assert_eq!(rest, "no-listen = true # by hand");
        bot.write("bot/config.toml", rest);
        bot.fails("run", 1, "delete both");
        let key = fs::read_to_string(bot.path("bot/key")).unwrap();
        bot.write("bot/key", key.replace("# This bot uses a proxy.", ""));
        assert_eq!(proxy_of_start(&bot, line), Value::Null);

        // The unit would not get the variable, and no start has saved this proxy.
        let mut unit = Process::spawn(bot.command("systemd-unit").env("INTERBOT_PROXY", FIRST));
        assert_eq!(unit.wait(), Some(2));
    }
}

#[test]
fn first_start_with_only_the_key_needs_the_proxy_again() {
    let mut bot = TestBot::new();
    bot.start("create --proxy socks5://ann:secret@127.0.0.1:1");
    bot.stop();
    let key = fs::read_to_string(bot.path("bot/key")).unwrap();
    assert!(!key.contains("secret@"), "the key file has the password");
    fs::remove_dir_all(bot.path("bot")).unwrap();
    fs::create_dir(bot.path("bot")).unwrap();
    bot.write("bot/key", &key);

    for line in ["run", "create", "create"] {
        bot.fails(line, 1, "would reveal its IP address");
    }
    bot.write("bot/key", key.replace("# This bot uses a proxy.", ""));
    assert_eq!(proxy_of_start(&bot, "create --no-listen"), Value::Null);
}

#[test]
fn restore_beside_another_configuration_needs_the_proxy_again() {
    let mut bot = TestBot::new();
    bot.start("create --proxy socks5://127.0.0.1:1");
    bot.stop();
    bot.run("backup bot.backup");
    fs::remove_dir_all(bot.path("bot")).unwrap();
    fs::create_dir(bot.path("bot")).unwrap();
    bot.write("bot/config.toml", "no-listen = true");

    bot.run("restore bot.backup");
    bot.fails("run", 1, "would reveal its IP address");
}

#[test]
fn failed_first_start_saves_only_the_proxy() {
    let mut bot = TestBot::new();
    let saved = |bot: &TestBot| fs::read_to_string(bot.path("bot/config.toml")).unwrap();
    let create = "create --proxy socks5://127.0.0.1:1 --listen";
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();

    bot.fails(&format!("{create} {address}"), 1, "in use");
    assert!(saved(&bot).starts_with("proxy") && !saved(&bot).contains("listen"));
    bot.start(&format!("{create} 127.0.0.1:0"));
    assert!(saved(&bot).contains("proxy") && saved(&bot).contains("127.0.0.1:0"));
}

#[test]
fn start_that_cannot_save_its_proxy_fails_and_shows_the_line_to_add() {
    let bot = TestBot::new();
    bot.run("keygen");
    bot.write("shared.toml", "");
    symlink("../shared.toml", bot.path("bot/config.toml")).unwrap();
    let create = format!("create --proxy socks5://ann:{PASSWORD}@127.0.0.1:1");
    let line = r#"proxy = "socks5://127.0.0.1:1""#;

    bot.fails(&create, 1, &format!("add the line `{line}` there"));
    assert!(!bot.path("bot/state").exists());
    bot.write("shared.toml", line);
    let mut process = bot.spawn(&create);
    bot.run("ready --timeout 90s");
    bot.run("stop");
    process.wait();
    assert!(!process.stderr().contains("applies to this start only"));
    assert_eq!(
        fs::read_to_string(bot.path("bot/config.toml")).unwrap(),
        line
    );
}

#[test]
fn doctor_fails_if_the_proxy_is_down() {
    let (mut bot, down) = (TestBot::new(), free_address());
    bot.start(&format!("create --proxy socks5://{down}"));
    assert_doctor_says(
        &bot,
        &format!("cannot connect to the proxy socks5://{down}"),
    );
    assert_eq!(bot.try_run("doctor"), None);
}

#[test]
fn wss_listener_needs_a_trusted_certificate_and_follows_its_renewal() {
    let [old, new] =
        [(); 2].map(|()| rcgen::generate_simple_self_signed(["localhost".into()]).unwrap());
    let (ann, address) = (TestBot::new(), free_address());
    let install = |bot: &TestBot, certified: &rcgen::CertifiedKey<rcgen::KeyPair>| {
        bot.write("cert.pem", pem("CERTIFICATE", certified.cert.der()));
        // An editor has added a byte order mark.
        let key = pem("PRIVATE KEY", &certified.signing_key.serialize_der());
        bot.write("key.pem", format!("\u{feff}{key}"));
    };
    install(&ann, &old);
    let server = ann.spawn(&format!(
        "create --listen wss://{address} --advertise wss://{} --tls-cert cert.pem --tls-key key.pem",
        address.replace("127.0.0.1", "localhost")
    ));
    ann.run("ready --timeout 90s");
    // While a renewal is incomplete, the previous certificate is served.
    fs::remove_file(ann.path("key.pem")).unwrap();
    for _ in 0..2 {
        assert_doctor_says(&ann, "set SSL_CERT_FILE");
    }
    let warnings = || server.stdout().matches("key.pem: cannot read it").count();
    wait_until(|| warnings() > 0);

    install(&ann, &new);
    let bob = TestBot::new();
    let mut join = bob.command(&format!("join {} --no-listen", ann.run("invite")));
    let _process = Process::spawn(join.env("SSL_CERT_FILE", ann.path("cert.pem")));
    bob.run("ready --timeout 90s");
    assert_eq!(bob.json("peers")[0]["transport"], "ws");
    assert_eq!(warnings(), 1);
}

fn pem(label: &str, der: &[u8]) -> String {
    use base64::prelude::{BASE64_STANDARD, Engine};
    let text = BASE64_STANDARD.encode(der);
    format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----\n")
}

#[test]
fn doctor_tells_dead_foreign_onion_and_private_addresses_apart() {
    let (other, mut bot, own) = (TestBot::create("other"), TestBot::new(), free_address());
    let foreign = other.address();
    bot.start(&format!(
        "create --listen {own} --advertise {own},127.0.0.1:1,{foreign},a.onion:1"
    ));
    for expected in [
        &format!("{own}: this bot answers there"),
        "127.0.0.1:1: Connection refused",
        &format!("port forwarding to tcp://{own}"),
        &format!("{foreign}: something other than this bot answers"),
        "a.onion:1: not checked",
        "no public address works from here",
    ] {
        assert_doctor_says(&bot, expected);
    }
    assert_doctor_says(&other, "not reachable from the internet");
    // The check has left no trace of a link.
    assert_eq!(bot.json("peers"), serde_json::json!([]));
}
