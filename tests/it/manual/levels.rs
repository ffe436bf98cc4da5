//! Checks the lists of rules that define the conformance levels (wire protocol, section 13.3).

use std::collections::BTreeMap;
use std::fs;

const LEVELS: [&str; 3] = ["leaf", "follower", "full"];

type Rule = (char, u32);

fn page(name: &str) -> String {
    fs::read_to_string(format!("{}/src/manual/{name}.md", crate::ROOT)).expect("a readable file")
}

fn cited(text: &str) -> impl Iterator<Item = Rule> {
    text.split(|c: char| !c.is_alphanumeric() && c != '-')
        .filter_map(|word| {
            let (letter, number) = word.split_once('-')?;
            Some((letter.parse().ok()?, number.parse().ok()?))
        })
}

/// Returns the list items of the specification that start in bold, without that markup.
fn items() -> Vec<String> {
    let text = ["protocol", "network", "data", "membership"]
        .map(page)
        .concat();
    let item = |rest: &str| {
        let mut lines = rest.split_inclusive('\n');
        let first = lines.next();
        let indented = lines.take_while(|line| line.starts_with([' ', '\n']));
        first.into_iter().chain(indented).collect()
    };
    text.split("\n- **").skip(1).map(item).collect()
}

fn definitions() -> BTreeMap<Rule, String> {
    let mut rules = BTreeMap::new();
    for item in items() {
        if let Some(rule) = item.split(' ').take(1).flat_map(cited).next() {
            assert!(
                rules.insert(rule, item.clone()).is_none(),
                "{rule:?} is defined twice"
            );
        }
    }
    rules
}

/// Returns the index of the level that adds each listed rule.
fn levels(rules: &BTreeMap<Rule, String>) -> BTreeMap<Rule, usize> {
    let (page, mut levels) = (page("protocol"), BTreeMap::new());
    for (level, name) in LEVELS.iter().enumerate() {
        let row = page
            .lines()
            .find(|line| line.starts_with(&format!("| {name} |")));
        let list = row.and_then(|row| row.rsplit('|').nth(1));
        for range in list.expect("a row for each level").split(',') {
            let ends: Vec<Rule> = cited(range).collect();
            for end in &ends {
                assert!(rules.contains_key(end), "{end:?} is not defined");
            }
            for (rule, _) in rules.range(ends[0]..=ends[ends.len() - 1]) {
                assert_eq!(
                    levels.insert(*rule, level),
                    None,
                    "{rule:?} is listed twice"
                );
            }
        }
    }
    levels
}

#[test]
fn every_rule_is_added_by_exactly_one_level() {
    let rules = definitions();
    let levels = levels(&rules);
    for rule in rules.keys() {
        assert!(levels.contains_key(rule), "{rule:?} has no level");
    }
}

#[test]
fn levels_include_or_expressly_omit_what_their_rules_cite() {
    let (rules, items) = (definitions(), items());
    let (levels, mut missing) = (levels(&rules), Vec::new());
    for (rule, level) in &levels {
        let start = format!("A {}**", LEVELS[*level]);
        let note = items.iter().filter(|item| item.starts_with(&start));
        let omitted: Vec<Rule> = note.flat_map(|item| cited(item)).collect();
        for other in cited(&rules[rule]) {
            if levels.get(&other).is_none_or(|it| it > level) && !omitted.contains(&other) {
                missing.push(format!("{rule:?} cites {other:?}"));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
}
