//! Tests the sequence diagram of a failed simulation.

use interbot::sim::Sim;

#[test]
fn failure_is_drawn_as_mermaid_diagram() {
    let failure = Sim::try_run(1, async |sim| {
        let [ann, bob] = sim.fixed_community(["ann", "bob"]).await;
        let mut news = bob.topic::<String>("news").subscribe();
        let _ = ann.topic("news").publish(&"#1; tea").await;
        news.next().await;
        sim.partition([&ann], [&bob]);
        panic!("the end");
    });
    let failure = failure.expect_err("the test panics");
    let without_time = |line: &str| match line.split_once(": ") {
        Some((shape, text)) => format!("{shape}: {}", &text["0.000 s ".len()..]),
        None => line.into(),
    };
    let lines: Vec<String> = failure.mermaid().lines().map(without_time).collect();
    assert_eq!(
        lines.join("\n"),
        r##"sequenceDiagram
    participant B0 as ann
    participant B1 as bob
    Note over B0: started
    Note over B1: started
    Note over B0: publish body="#35;1#59; tea" topic="news"
    Note over B1: subscribe topic="news"
    Note over B0: publish -#62; ok
    Note over B1: subscribe -#62; ok
    B0->>B1: event post body="#35;1#59; tea" from="ann" topic="news"
    Note over B0,B1: partition: ann | bob"##
    );
}
