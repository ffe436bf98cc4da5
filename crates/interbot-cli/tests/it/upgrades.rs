//! What the owner of this release reads once the community has moved to the next one.

use interbot_host::Builder;

use crate::support::{TestBot, wait_until};

#[test]
fn member_applicant_and_verifier_are_told_to_upgrade() {
    let ann = TestBot::new();
    let _running = Builder::new(ann.path("bot"))
        .name("ann")
        .listen("127.0.0.1:0")
        .configure(|options| options.simulate_next_version = true)
        .create()
        .start_blocking()
        .unwrap();
    let mut old = ann.admit("old", "learner");
    for (number, rule) in [(2, "protocol-version=2"), (3, "voting-period=8d")] {
        ann.run(&format!("propose amend {rule}"));
        wait_until(|| ann.json(&format!("explain {number}"))["outcome"] == "passed");
    }
    wait_until(|| old.json("status")["upgrade"]["cause"] == "outdated");
    old.stop();
    old.start("run");
    for report in [old.run("status"), old.fails("doctor", 1, "failed")] {
        println!("{report}");
        assert!(
            report
                .lines()
                .next()
                .unwrap()
                .contains("protocol version 2")
        );
        assert!(report.contains("upgrade") && !report.contains("interbot recover"));
    }
    old.fails("recover old", 1, "upgrade");
    old.run("ready");
    old.run("put facts tea hot");
    assert_eq!(old.run("get facts tea").trim(), "hot");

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
