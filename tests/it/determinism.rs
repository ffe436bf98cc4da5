//! Tests that the same seed and inputs produce the same bytes in every run and process.

use std::process::Command;
use std::time::Duration;

use interbot::api::{Json, Put};
use interbot::crypto::RustCrypto;
use interbot::sim::{Attack, Fault, Network, Sim};

use crate::unadvertised;

const SECOND: Duration = Duration::from_secs(1);

/// Returns the hash of all outputs of a simulation with faults, real cryptography and randomly
/// split reads.
fn transcript() -> String {
    let mut net = Network::new(77);
    net.set_crypto(RustCrypto);
    let bots = net.open_fixed("determinism", 6, |_| {});
    for index in 1..6 {
        net.dial(bots[index], bots[(index - 1) / 2]);
    }
    net.run_for(Duration::from_secs(3));
    for n in 0..40u8 {
        net.publish(bots[usize::from(n) % 6], &[n; 300]);
        net.run_for(Duration::from_millis(7));
    }
    net.partition(&[&bots[..2]]);
    net.run_for(Duration::from_secs(40));
    net.heal();
    net.crash(bots[3]);
    net.run_for(Duration::from_secs(10));
    net.restart(bots[3]);
    net.jump_clock(bots[4], 5_000);
    net.set_drift(bots[5], 40_000);
    net.run_for(Duration::from_secs(120));
    interbot_testkit::vectors::hex(&net.transcript())
}

/// Returns the timelines of a community with a Byzantine founder, which admits a bot after a fault.
fn admission() -> String {
    Sim::run(46, async |sim| {
        sim.on_start(async |bot| {
            let _events = bot.events();
            bot.stopped().await
        });
        let [ann, bob, _, eve] = sim.community(["ann", "bob", "cat", "eve"]).await;
        let founding = sim.timeline();
        sim.corrupt(&eve, Attack::Replayer);
        sim.inject(&bob, Fault::Restart).await;
        sim.settle().await;
        sim.admit("dan", &ann).await;
        founding + &sim.timeline()
    })
}

/// Returns the combined output of the determinism test's simulations, which must be identical in
/// every process.
fn deterministic_output() -> String {
    format!("transcript {}\n{}", transcript(), admission())
}

fn assert_same(expected: &str, actual: &str) {
    for (index, (expected, actual)) in expected.lines().zip(actual.lines()).enumerate() {
        assert_eq!(expected, actual, "line {}", index + 1);
    }
    assert_eq!(expected.len(), actual.len());
}

#[test]
fn transcript_depends_on_the_stored_values() {
    let [tea, rum] = ["tea", "rum"].map(|drink| {
        let mut net = Network::new(1);
        let bot = net.open_fixed("determinism", 1, |_| {})[0];
        let value = Json::encode(drink).expect("a string is JSON");
        assert!(net.call(bot, Put::new("facts", "drink", value)).is_ok());
        net.transcript()
    });
    assert_ne!(tea, rum);
}

#[test]
fn two_processes_produce_identical_output() {
    const CHILD: &str = "INTERBOT_TEST_CHILD";
    const SEPARATOR: &str = "===\n";
    if std::env::var_os(CHILD).is_some() {
        print!("{SEPARATOR}{}{SEPARATOR}", deterministic_output());
        return;
    }
    let expected = deterministic_output();
    assert!(
        expected.contains("event member_added member=\"dan\""),
        "the applicant has joined"
    );
    assert_same(&expected, &deterministic_output());
    // Each process has its own hash seeds and address space layout.
    for _ in 0..2 {
        let child = Command::new(std::env::current_exe().expect("the test binary has a path"))
            .args([
                "--exact",
                "determinism::two_processes_produce_identical_output",
                "--nocapture",
            ])
            .env(CHILD, "1")
            .output()
            .expect("the child process starts");
        let out = String::from_utf8(child.stdout).expect("the text is UTF-8");
        assert_same(
            &expected,
            out.split(SEPARATOR)
                .nth(1)
                .expect("the child prints its output"),
        );
    }
}

#[test]
fn simulation_output_is_deterministic_despite_early_timer_calls() {
    let run = |seed, early: Option<u64>| {
        let mut net = Network::new(seed);
        if let Some(early) = early {
            net.enable_spurious_wakeups(early);
        }
        let bots = net.open_fixed("test", 7, unadvertised);
        for index in 1..7 {
            net.dial(bots[index], bots[(index - 1) / 2]);
        }
        net.run_for(3 * SECOND);
        for n in 0..50u8 {
            net.publish(bots[3], &[n; 100]);
            net.run_for(Duration::from_millis(3));
        }
        net.run_for(SECOND);
        net.crash(bots[1]);
        net.run_for(40 * SECOND);
        net.restart(bots[1]);
        net.dial(bots[1], bots[0]);
        net.run_for(60 * SECOND);
        net.publish(bots[4], b"after");
        net.run_for(30 * SECOND);
        assert_eq!(net.posts(bots[6]).len(), 51);
        net.transcript()
    };
    let plain = run(5, None);
    assert_eq!(run(5, None), plain);
    for early in 0..5 {
        assert_eq!(run(5, Some(early)), plain, "early wake-ups of seed {early}");
    }
    assert_ne!(run(6, None), plain);
}
