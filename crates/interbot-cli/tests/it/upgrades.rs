//! What the owner of this release reads once the community has moved to the next one.

use interbot_host::{Builder, blocking};

use crate::support::{TestBot, wait_until};

/// Creates a community with a bot of the next release, which runs until its handle is dropped.
fn next_release() -> (TestBot, blocking::Bot) {
    let ann = TestBot::new();
    let builder = Builder::new(ann.path("bot"))
        .name("ann")
        .listen("127.0.0.1:0")
        .configure(|options| options.simulate_next_version = true);
    (ann, builder.create().start_blocking().unwrap())
}

#[test]
fn failed_proposal_of_a_later_version_is_no_reason_to_recover() {
    let (ann, _running) = next_release();
    let old = ann.admit("old", "voter");
    ann.run("propose amend voting-period=3s");
    wait_until(|| old.try_run("vote 2 yes").is_some());
    wait_until(|| ann.json("explain 2")["outcome"] == "passed");
    ann.run("propose amend protocol-version=2");
    wait_until(|| old.json("proposals --all")[2]["outcome"] == "rejected");
    let report = old.run("doctor");
    assert!(!report.contains("interbot recover"), "{report}");
}

#[test]
fn member_applicant_and_verifier_are_told_to_upgrade() {
    let (ann, _running) = next_release();
    let mut old = ann.admit("old", "learner");
    for (number, rule) in [(2, "protocol-version=2"), (3, "voting-period=8d")] {
        ann.run(&format!("propose amend {rule}"));
        wait_until(|| ann.json(&format!("explain {number}"))["outcome"] == "passed");
    }
    wait_until(|| old.json("status")["upgrade"]["cause"] == "outdated");
    old.stop();
    old.start(&format!("join {}", ann.run("invite --role rejoin")));
    wait_until(|| old.json("status")["joining"]["phase"] == "upgrade_required");
    for report in [old.run("status"), old.fails("doctor", 1, "failed")] {
        let first = report.lines().next().unwrap();
        assert!(first.contains("protocol version 2"), "{report}");
        assert!(report.contains("upgrade"), "{report}");
        assert!(!report.contains("interbot recover"), "{report}");
    }
    old.fails("recover old", 1, "upgrade");
    old.run("ready");
    old.run("put facts tea hot");
    assert_eq!(old.run("get facts tea").trim(), "hot");
    old.run("export facts facts.json");
    old.fails("import copy facts.json", 1, "nothing was written; upgrade");
    old.run("import copy facts.json --no-wait");
    assert_eq!(old.run("get copy tea").trim(), "hot");

    let join = format!("join {} --no-listen", ann.run("invite"));
    TestBot::new().fails(&join, 1, "upgrade");
    let lone = TestBot::create("lone");
    lone.run("put facts tea cold");
    lone.run(&format!("migrate {}", ann.run("invite")));
    wait_until(|| lone.process.as_ref().unwrap().stdout().contains("upgrade"));
    lone.fails("propose amend protocol-version=2", 1, "upgrade");
    assert_eq!(lone.run("get facts tea").trim(), "cold");

    let exported = ann.json("explain 3 --proof proof");
    let community = exported["community"].as_str().unwrap();
    ann.fails(
        &format!("verify proof --community {community}"),
        1,
        "upgrade",
    );
}
