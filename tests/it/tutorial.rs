//! The first, faulty version of the tutorial's karma bot, and the checks that keep the tutorial
//! true.
//!
//! The corrected version and its tests are in `examples/test_your_bot.rs`.

use std::cell::RefCell;
use std::fs;

use interbot::prelude::*;
use interbot::sim::{ScriptAction, Sim, SimFailure, strategies};
use proptest::test_runner::{Config, TestError, TestRng, TestRunner};

const TUTORIAL: &str = include_str!("../../src/manual/tutorial.md");

async fn on_line(bot: &Bot, line: &str) -> Result<(), Error> {
    if let Some(word) = line.strip_suffix("++") {
        let points = karma(bot, word).await?;
        bot.map("karma").put(word, &(points + 1)).await?;
    }
    Ok(())
}

async fn karma(bot: &Bot, word: &str) -> Result<i64, Error> {
    Ok(bot.map("karma").get(word).await?.unwrap_or(0))
}

#[test]
fn karma_is_shared() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        on_line(&ann, "rust++").await.unwrap();
        sim.settle().await;
        on_line(&bob, "rust++").await.unwrap();
        sim.settle().await;
        assert_eq!(karma(&ann, "rust").await, Ok(2));
    });
}

/// Returns the contents of the tutorial's code blocks with the given info string.
fn code_blocks(info: &str) -> Vec<&'static str> {
    let blocks = TUTORIAL.split("```").skip(1).step_by(2);
    blocks
        .filter_map(|block| block.strip_prefix(info)?.strip_prefix('\n'))
        .collect()
}

#[test]
fn property_test_finds_lost_update_and_shrinks_it_to_two_lines() {
    let config = Config {
        failure_persistence: None,
        max_shrink_iters: 4096,
        ..Config::default()
    };
    let rng = TestRng::deterministic_rng(config.rng_algorithm);
    let last_failure: RefCell<Option<SimFailure>> = RefCell::default();
    let scripts = strategies::script(3, "[ab]\\+\\+");
    let result = TestRunner::new_with_rng(config, rng).run(&scripts, |script| {
        let result = Sim::try_run(script.seed, async |sim| {
            sim.community(["ann", "bob", "cat"]).await;
            let lines = sim
                .play(&script, async |bot, line| on_line(&bot, &line).await)
                .await;
            let points = lines
                .iter()
                .filter(|line| line.operation == "a++" && line.is_confirmed());
            let (confirmed, counted) = (
                points.count() as i64,
                karma(&sim.bot("ann"), "a").await.unwrap(),
            );
            assert!(
                counted >= confirmed,
                "{confirmed} confirmed, {counted} counted"
            );
        });
        Ok(result.inspect_err(|failure| *last_failure.borrow_mut() = Some(failure.clone()))?)
    });

    let (Err(TestError::Fail(_, script)), Some(failure)) = (result, last_failure.take()) else {
        panic!("the lost update was not found");
    };
    let is_line = |action: &_| matches!(action, ScriptAction::Run(_));
    assert_eq!(
        script
            .steps
            .iter()
            .filter(|step| is_line(&step.action))
            .count(),
        2,
        "{script:?}"
    );
    assert!(script.steps.len() <= 3, "{script:?}");
    assert!(
        failure.cause.ends_with("2 confirmed, 1 counted"),
        "{failure}"
    );
}

#[test]
fn tutorial_quotes_only_tested_code() {
    let read = |path| fs::read_to_string(format!("{}/{path}", crate::ROOT)).unwrap();
    let sources = [
        "tests/it/tutorial.rs",
        "examples/test_your_bot.rs",
        "examples/karma.rs",
    ]
    .map(read)
    .concat();
    let blocks = code_blocks("rust,ignore");
    assert!(blocks.len() >= 6);
    for item in blocks.iter().flat_map(|block| block.split("\n\n")) {
        assert!(sources.contains(item), "not in the sources:\n{item}");
    }
}
