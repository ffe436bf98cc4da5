//! `import` and `export`.

use serde_json::{Value, json};

use crate::support::{TestBot, wait_until};

fn counts(report: &Value) -> Value {
    json!([
        report["written"],
        report["skipped"],
        report["rejected"].as_array().unwrap().len()
    ])
}

#[test]
fn second_import_keeps_later_edits_and_deletions() {
    let ann = TestBot::create("ann");
    ann.write(
        "facts.json",
        "\u{feff}{\"kettle\": \"shelf\", \"sugar\": \"tin\", \"spoons\": \"drawer\"}",
    );
    assert_eq!(
        ann.run("import facts facts.json"),
        "3 written, 0 skipped, 0 rejected\n"
    );
    let bob = ann.admit("bob", "learner");
    bob.run("put facts kettle cellar");
    bob.run("delete facts sugar");
    let export = || ann.json("export facts --format json");
    let edited = json!({ "kettle": "cellar", "spoons": "drawer" });
    wait_until(|| export() == edited);

    assert_eq!(
        counts(&ann.json("import facts facts.json")),
        json!([0, 3, 0])
    );
    assert_eq!(
        counts(&ann.json("import facts facts.json --overwrite --dry-run")),
        json!([3, 0, 0])
    );
    assert_eq!(export(), edited);
    assert_eq!(
        counts(&ann.json("import facts facts.json --restore-deleted")),
        json!([1, 2, 0])
    );
    assert_eq!(
        export(),
        json!({ "kettle": "cellar", "spoons": "drawer", "sugar": "tin" })
    );
    ann.run("import facts facts.json --overwrite");
    assert_eq!(export()["kettle"], "shelf");
}

#[test]
fn rejected_entries_are_reported_and_the_rest_is_written() {
    let bot = TestBot::create("ann");
    let rows = [
        ("good", "1".into()),
        ("", "2".into()),
        ("good", "3".into()),
        ("huge", "x".repeat(10 << 20)),
    ];
    bot.write(
        "rows",
        rows.map(|(key, value): (_, String)| json!({ "key": key, "value": value }).to_string())
            .join("\n"),
    );
    let report = bot.fails("import facts rows", 2, "3 entries were not imported");
    assert!(
        report.starts_with("1 written, 0 skipped, 3 rejected\n")
            && report.contains("rejected `huge`"),
        "{report}"
    );
    assert_eq!(bot.run("get facts good"), "1\n");
}

#[test]
fn malformed_file_writes_nothing() {
    let bot = TestBot::create("ann");
    bot.write(
        "rows.jsonl",
        "{\"key\": \"a\", \"value\": 1}\n{\"key\": \"b\", \"value\": \"\\ud83d\"}",
    );
    bot.fails("import facts rows.jsonl", 2, "line 2");
    bot.write("rows.csv", b"key,value\na,1\nb,\xff");
    bot.fails("import facts rows.csv", 2, "UTF-8");
    assert_eq!(bot.json("list"), json!([]));
}

#[test]
fn export_of_several_pages_imports_unchanged() {
    let bot = TestBot::create("ann");
    let values: serde_json::Map<_, _> = (0..1_100)
        .map(|n| (format!("key {n}"), json!({ "n": n })))
        .collect();
    bot.write("in.json", json!(values).to_string());
    bot.run("import first in.json");
    assert_eq!(bot.run("export first out.csv"), "Exported 1100 entries.\n");
    bot.fails("export first out.csv", 1, "cannot create out.csv");
    bot.run("import second out.csv");
    assert_eq!(bot.json("export second --format json"), json!(values));
}

#[test]
fn counters_are_imported_once() {
    let bot = TestBot::create("ann");
    bot.run("increment karma c 1");
    bot.write("karma.csv", "key,value\nrust,50\nc,7\n");
    assert_eq!(
        counts(&bot.json("import karma karma.csv --kind counter --dry-run")),
        json!([1, 1, 0])
    );
    assert_eq!(
        counts(&bot.json("import karma karma.csv --kind counter")),
        json!([1, 1, 0])
    );
    assert_eq!(
        bot.json("export karma --format json"),
        json!({ "c": 1, "rust": 50 })
    );
    bot.run("import karma karma.csv --kind counter --overwrite");
    assert_eq!(
        bot.json("export karma --format json"),
        json!({ "c": 7, "rust": 50 })
    );
}

#[test]
fn imported_factoids_match_in_any_case() {
    let bot = TestBot::create("ann");
    bot.write(
        "first.json",
        r#"{"OpenTea": "a free recipe", "FAQ": "see the wiki"}"#,
    );
    assert_eq!(
        counts(&bot.json("import-facts first.json")),
        json!([2, 0, 0])
    );
    bot.write("second.fact", "OPENTEA => another\nfaq => another\n");
    assert_eq!(
        counts(&bot.json("import-facts second.fact")),
        json!([0, 2, 0])
    );
    assert!(bot.run("get chat-facts opentea").contains("a free recipe"));
}

#[test]
fn import_that_the_chat_commands_would_ignore_is_refused() {
    let bot = TestBot::create("ann");
    bot.write("rows.json", r#"{"*!*@flood.example": "flooding"}"#);
    bot.fails(
        "import chat-bans rows.json --kind per-author",
        2,
        "`ban add`",
    );
    bot.fails("import chat-facts rows.json", 2, "`interbot import-facts`");
    assert_eq!(bot.json("list"), json!([]));
}
