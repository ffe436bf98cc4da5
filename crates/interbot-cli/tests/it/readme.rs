//! The README shows what the programs print and draw today.

use std::fs;
use std::path::Path;
use std::process::Command;

use interbot::Instant;
use interbot::sim::Scenario;

use crate::ROOT;

fn read(file: &str) -> String {
    fs::read_to_string(Path::new(ROOT).join(file)).expect("a file of the repository")
}

/// What stands between two marks in the README.
fn shown(begin: &str) -> String {
    let text = read("README.md");
    let (_, rest) = text
        .split_once(begin)
        .unwrap_or_else(|| panic!("the README lacks {begin:?}"));
    rest.split_once("\n```").expect("an end").0.to_owned()
}

/// Without numbers, which differ from run to run, and the columns that they shift.
fn words(text: &str) -> Vec<String> {
    let is_number =
        |word: &&str| word.chars().any(|it| it.is_ascii_digit()) && word.parse::<f64>().is_ok();
    text.trim()
        .lines()
        .map(|line| {
            line.split_whitespace()
                .filter(|it| !is_number(it))
                .collect::<Vec<_>>()
                .join(" ")
        })
        .collect()
}

#[test]
fn the_first_command_prints_what_the_readme_says() {
    let run = Command::new(env!("CARGO_BIN_EXE_interbot"))
        .arg("demo")
        .output()
        .expect("it runs");
    let printed = String::from_utf8(run.stdout).expect("text");
    assert_eq!(words(&printed), words(&shown("```text\n")), "{printed}");
}

#[test]
fn the_readme_quotes_the_test_of_a_bot() {
    let test = read("tests/it/own_bot.rs");
    assert!(test.contains(&shown("```rust,ignore\n")));
}

#[test]
fn the_picture_is_that_of_the_planted_defect() {
    let text = read("examples/simulator/scenarios/injected_bug.json");
    let scenario: Scenario = serde_json::from_str(&text).expect("a scenario");
    let seed = (1..100)
        .find(|seed| !scenario.run(*seed).expect("good").violations.is_empty())
        .expect("it is found");
    let shortest = scenario
        .shrink(seed, &scenario.generate_schedule(seed))
        .expect("good");
    let run = scenario
        .run_schedule(seed, &shortest, |net| net.enable_log())
        .expect("good");
    let failure = &run.violations[0];
    let back = Instant::from_nanos(failure.at.as_nanos() - 1_200_000_000);
    let picture = run
        .net
        .timeline(&failure.to_string())
        .between(back, failure.at)
        .mermaid();
    assert_eq!(picture.trim(), shown("```mermaid\n"), "{picture}");
}
