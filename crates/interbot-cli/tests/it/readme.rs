//! Checks that the output and the code that the README quotes are current.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::ROOT;

fn read(file: &str) -> String {
    fs::read_to_string(Path::new(ROOT).join(file)).expect("a file of the repository")
}

/// Returns the first code block of the README that opens with `begin`.
fn code_block(begin: &str) -> String {
    let text = read("README.md");
    let (_, rest) = text
        .split_once(begin)
        .unwrap_or_else(|| panic!("the README lacks {begin:?}"));
    rest.split_once("\n```").expect("an end").0.to_owned()
}

/// Returns the lines of `text` without numbers and alignment, which vary between runs.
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
fn demo_output_matches_readme() {
    let run = Command::new(env!("CARGO_BIN_EXE_interbot"))
        .arg("demo")
        .output()
        .expect("it runs");
    let printed = String::from_utf8(run.stdout).expect("text");
    assert_eq!(
        words(&printed),
        words(&code_block("```text\n")),
        "{printed}"
    );
}

#[test]
fn readme_quotes_simulator_test() {
    let test = read("tests/it/own_bot.rs");
    assert!(test.contains(&code_block("```rust,ignore\n")));
}
