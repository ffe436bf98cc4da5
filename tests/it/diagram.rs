//! Compares the sequence diagram of a minimised failing simulation with a golden file.

use std::fs;
use std::path::Path;

use interbot::Instant;
use interbot::sim::Scenario;

#[test]
fn shrunk_simulation_failure_is_drawn_as_mermaid_diagram() -> Result<(), Box<dyn std::error::Error>>
{
    let root = Path::new(crate::ROOT);
    let json = fs::read_to_string(root.join("tests/scenarios/injected_bug.json"))?;
    let scenario: Scenario = serde_json::from_str(&json)?;
    let seed = (1..100)
        .find(|seed| {
            scenario
                .run(*seed)
                .is_ok_and(|run| !run.violations.is_empty())
        })
        .expect("some seed triggers the injected bug");

    let shortest = scenario.shrink(seed, &scenario.generate_schedule(seed))?;
    let run = scenario.run_schedule(seed, &shortest, |net| net.enable_log())?;
    let violation = &run.violations[0];
    let start = Instant::from_nanos(violation.at.as_nanos() - 1_200_000_000);
    let diagram = run
        .net
        .timeline(&violation.to_string())
        .between(start, violation.at)
        .mermaid();

    let golden = root.join("tests/golden/injected_bug.mmd");
    if std::env::var_os("INTERBOT_WRITE_GOLDEN").is_some() {
        fs::write(&golden, &diagram)?;
    }
    assert_eq!(diagram, fs::read_to_string(golden)?);
    Ok(())
}
