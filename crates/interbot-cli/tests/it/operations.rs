//! Monitoring, `doctor`, the systemd unit and the generated documentation.

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};

use crate::support::{TestBot, http, stdout, wait_until};

#[test]
fn monitoring_endpoints_respond_despite_idle_connections() {
    let mut bot = TestBot::new();
    let started = bot.start("create --no-listen --metrics 127.0.0.1:0");
    let address = started["metrics"].as_str().unwrap();
    // More than the server keeps, and fewer than macOS allows a process by default.
    let _idle: Vec<_> = (0..150)
        .map(|_| TcpStream::connect(address).unwrap())
        .collect();
    let status = |request| http(address, request, "", "").0;
    assert_eq!(
        ["GET /healthz", "GET /readyz", "GET /", "POST /metrics"].map(status),
        [200, 200, 404, 405]
    );
    let (_, metrics) = http(address, "GET /metrics", "", "");
    assert!(metrics.contains("text/plain; version=0.0.4"), "{metrics}");
    assert!(
        metrics.contains("# TYPE interbot_sent_bytes_total counter\ninterbot_sent_bytes_total 0\n"),
        "{metrics}"
    );
}

#[test]
fn status_shows_the_version_of_the_running_bot() {
    let status = TestBot::create("ann").run("status");
    let row = status.lines().find_map(|row| row.strip_prefix("Version"));
    assert_eq!(row.map(str::trim), Some(env!("CARGO_PKG_VERSION")));
}

#[test]
fn applicant_is_healthy_but_not_ready() {
    let (mut ann, mut bob) = (TestBot::create("ann"), TestBot::new());
    let invitation = ann.run("invite");
    ann.stop();
    let started = bob.start(&format!(
        "join {invitation} --no-listen --metrics 127.0.0.1:0"
    ));
    let status = |request| http(started["metrics"].as_str().unwrap(), request, "", "").0;
    assert_eq!(["GET /healthz", "GET /readyz"].map(status), [200, 503]);
    bob.fails("ready --timeout 100ms", 6, "error: ");
}

#[test]
fn every_timeout_holds_if_the_bot_hangs() {
    let bot = TestBot::create("ann");
    let pid = Pid::from_child(&bot.process.as_ref().unwrap().child);
    kill_process(pid, Signal::STOP).unwrap();

    let lines = [
        "ready",
        "call a",
        "call a --all",
        "import a -",
        "import-facts -",
    ];
    for mut process in lines.map(|line| bot.spawn(&format!("{line} --timeout 1s"))) {
        assert_eq!(process.wait(), Some(6), "{}", process.stderr());
        assert!(process.stderr().contains("the bot does not respond"));
    }
}

#[test]
fn doctor_finds_readable_key_lost_quorum_and_stopped_bot() {
    let mut ann = TestBot::create("ann");
    let bob = ann.admit("bob", "voter");
    let failures = |bot: &TestBot| -> Vec<String> {
        let output = bot.command("doctor").output().unwrap();
        let report = String::from_utf8(output.stdout).unwrap();
        let failed = report
            .lines()
            .filter_map(|line| line.strip_prefix("failed")?.split_whitespace().next());
        let failed: Vec<String> = failed.map(String::from).collect();
        assert_eq!(output.status.success(), failed.is_empty(), "{report}");
        failed
    };
    wait_until(|| failures(&ann).is_empty());
    drop(bob);
    wait_until(|| failures(&ann) == ["links", "quorum"]);
    ann.stop();
    fs::set_permissions(ann.path("bot/key"), PermissionsExt::from_mode(0o644)).unwrap();
    assert_eq!(failures(&ann), ["running", "permissions"]);
}

#[test]
fn doctor_does_not_call_readable_files_private() {
    let ann = TestBot::create("ann");
    fs::set_permissions(ann.path("bot"), PermissionsExt::from_mode(0o755)).unwrap();
    let report = String::from_utf8(ann.command("doctor").output().unwrap().stdout).unwrap();
    let claim = "other users can neither open the key nor write to the directory";
    assert!(report.contains(claim), "{report}");
}

#[test]
fn systemd_unit_grants_a_capability_only_for_a_privileged_port() {
    let bot = TestBot::new();
    bot.run("-d state keygen");
    for (setting, expected) in [
        ("serve-relay = '0.0.0.0:443'", "CAP_NET_BIND_SERVICE"),
        ("serve-relay = '0.0.0.0:7701'", ""),
    ] {
        bot.write("state/config.toml", setting);
        let unit = bot.run("-d state systemd-unit --user nobody");
        assert!(
            unit.contains(&format!("\nAmbientCapabilities={expected}\n")),
            "{unit}"
        );
    }
}

#[test]
fn systemd_unit_keeps_the_certificate_authorities() {
    let bot = TestBot::new();
    bot.run("keygen");
    assert!(!bot.run("systemd-unit").contains("Environment="));

    let variables = [("SSL_CERT_FILE", "ca.pem"), ("SSL_CERT_DIR", "/a:/%b")];
    let unit = crate::support::stdout(bot.command("systemd-unit").envs(variables));
    let expected = format!(
        "\nEnvironment=\"SSL_CERT_FILE={}/ca.pem\"\nEnvironment=\"SSL_CERT_DIR=/a:/%%b\"\n",
        bot.path("").canonicalize().unwrap().display()
    );
    assert!(unit.contains(&expected), "{unit}");
}

#[test]
fn systemd_unit_escapes_or_rejects_its_inputs() {
    let bot = TestBot::new();
    bot.fails("systemd-unit", 2, "holds no key");
    bot.run("-d 'a %h $HOME;' keygen");
    bot.write("a %h $HOME;/config.toml", "listen = '0.0.0.0:443'");
    let unit = bot.run("-d 'a %h $HOME;' systemd-unit --user nobody");
    assert!(
        unit.contains("/a %%h $HOME;\"\nUser=nobody\n") && unit.contains("ExecStart=:\""),
        "{unit}"
    );
    assert!(
        unit.contains("\nAmbientCapabilities=CAP_NET_BIND_SERVICE\n"),
        "{unit}"
    );

    bot.run("-d 'b\nExecStartPre=evil' keygen");
    assert_eq!(
        bot.fails(
            "-d 'b\nExecStartPre=evil' systemd-unit",
            2,
            "cannot be used in a unit"
        ),
        ""
    );
    bot.fails(
        "systemd-unit --user 'x\nExecStartPre=evil'",
        2,
        "expected letters",
    );

    bot.write(
        "interbot.service",
        unit.replace("User=nobody", "User=daemon"),
    );
    if let Ok(verified) = Command::new("systemd-analyze")
        .arg("verify")
        .arg(bot.path("interbot.service"))
        .output()
    {
        let complaints = String::from_utf8_lossy(&verified.stderr);
        assert!(!complaints.contains("interbot.service"), "{complaints}");
    }
}

#[test]
fn dash_is_never_the_name_of_a_file() {
    let bot = TestBot::create("ann");
    for line in [
        "backup -",
        "restore -",
        "explain 1 --proof -",
        "man -",
        "keygen --data-dir -",
        "status --config -",
        "run --tls-cert -",
        "run --tls-key -",
    ] {
        bot.fails(line, 2, "standard input and output cannot be used");
    }

    // This reads standard input, which is empty.
    let verify = format!("verify - --community {}", "0".repeat(64));
    bot.fails(&verify, 2, "not a valid proof");
    assert!(!bot.path("-").exists());
}

#[test]
fn version_help_completions_and_man_pages_are_generated() {
    let bot = TestBot::new();
    assert_eq!(
        bot.run("--version"),
        concat!("interbot ", env!("CARGO_PKG_VERSION"), "\n")
    );
    let help = bot.run("--help");
    assert!(
        help.contains("Shared data:\n  get ") && help.contains("Exit status:"),
        "{help}"
    );

    bot.write("completions", bot.run("completions bash"));
    let script = "source completions; COMP_WORDS=(interbot prop); COMP_CWORD=1; _interbot interbot prop interbot; echo ${COMPREPLY[@]}";
    assert_eq!(
        stdout(
            Command::new("bash")
                .args(["-c", script])
                .current_dir(bot.path(""))
        ),
        "proposals propose\n"
    );

    assert!(bot.run("man").contains(".TH interbot 1"));
    bot.run("man pages");
    assert!(
        fs::read_to_string(bot.path("pages/interbot-propose-remove.1"))
            .unwrap()
            .contains("cutoff")
    );
}
