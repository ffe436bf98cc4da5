//! The options for relays, with and without the feature `iroh`.

use crate::support::TestBot;

/// Checks that `create` with `options` fails with a message that contains `expected`.
#[track_caller]
fn assert_refused(options: &str, expected: &str) {
    let bot = TestBot::new();
    let output = bot.command(&format!("create {options}")).output().unwrap();
    let message = String::from_utf8(output.stderr).unwrap();
    assert!(
        !output.status.success() && message.contains(expected),
        "{message}"
    );
}

#[test]
fn relay_options_without_iroh_say_what_is_missing() {
    let cause = match cfg!(feature = "iroh") {
        true => "iroh is turned off",
        false => "this program was built without iroh",
    };
    for option in [
        "--serve-relay 127.0.0.1:0",
        "--relay iroh://example.org",
        "--public-relays",
    ] {
        assert_refused(&format!("{option} --transports tcp"), cause);
        assert_refused(
            &format!("{option} --proxy socks5://127.0.0.1:1"),
            "through the proxy",
        );
    }
    for scheme in ["iroh", "IROH"] {
        assert_refused(
            &format!("--advertise {scheme}://example.org:7701"),
            "--serve-relay",
        );
    }
}

#[cfg(feature = "iroh")]
#[test]
fn bot_joins_and_migrates_through_relays_and_doctor_reports_them() {
    use crate::support::wait_until;

    assert_refused("--relay iroh://192.0.2.7:7701", "its pin is missing");
    let [ann, cleo] = [(); 2].map(|()| {
        let mut bot = TestBot::new();
        bot.start("create --name founder --transports iroh --serve-relay 127.0.0.1:0");
        bot
    });
    let relay = ann.json("status")["addresses"][0]
        .as_str()
        .unwrap()
        .to_owned();
    let (mut bob, dead) = (
        TestBot::new(),
        "iroh://127.0.0.1:1/AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA",
    );
    let invitation = ann.run("invite --role learner");
    bob.start(&format!(
        "join {invitation} --name bob --no-listen --relay {dead}"
    ));
    bob.run("ready --timeout 90s");
    wait_until(|| bob.json("status")["addresses"] == serde_json::json!([relay]));
    let report = String::from_utf8(bob.command("doctor").output().unwrap().stdout).unwrap();
    for expected in [
        format!("{relay}: connected to"),
        format!("{dead}: cannot connect"),
    ] {
        assert!(report.contains(&expected), "{report}");
    }

    bob.run(&format!("migrate {}", cleo.run("invite --role learner")));
    cleo.run("put facts milk cold");
    wait_until(|| bob.try_run("get facts milk").is_some());
}

#[cfg(feature = "iroh")]
#[test]
fn join_through_a_third_partys_relay_says_what_to_add() {
    use crate::support::wait_until;

    // The relay never responds, so the inviter advertises it until its probe times out.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let relay = format!("iroh://localhost:{}", silent.local_addr().unwrap().port());
    let (mut ann, bob) = (TestBot::new(), TestBot::new());
    ann.start(&format!("create --transports iroh --relay {relay}"));
    let invitation = ann.run("invite");
    let log = bob.spawn(&format!("join {invitation} --no-listen"));
    wait_until(|| log.stderr().contains("add --relay"));
    wait_until(|| log.stdout().contains("belongs to a third party"));
}
