//! `import` and `export`.

use std::assert_matches;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::support::{PROGRAM, Process, TestBot, isolated, wait_until};

fn counts(report: &Value) -> Value {
    json!([
        report["written"],
        report["skipped"],
        report["rejected"].as_array().unwrap().len()
    ])
}

/// Returns one field of each record in the scope `#tea` of a log.
fn log_field(bot: &TestBot, namespace: &str, field: &str) -> Value {
    let params = json!({ "namespace": namespace, "scope": "#tea" });
    let page = bot.json(&format!("rpc scan_records {params}"));
    let records = page["items"].as_array().unwrap().iter();
    records.map(|record| record[field].clone()).collect()
}

/// Writes a file with the records `values` for the scope `#tea`. Their ids descend.
fn write_log(bot: &TestBot, file: &str, values: std::ops::Range<u64>, is_dated: bool) {
    let rows = values.map(|n| {
        let date = is_dated.then_some(5_000 + n);
        json!({ "key": format!("#tea/{}", 999 - n), "value": n, "written_at": date })
    });
    bot.write(file, Value::from_iter(rows).to_string());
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
        json!([2, 1, 0])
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
    bot.fails("import facts rows.csv", 2, "line 3 is not UTF-8");
    bot.write("rows.csv", "a,1\nb,2\n");
    bot.fails("import facts rows.csv", 2, "add a header");
    assert_eq!(bot.json("list"), json!([]));
}

#[test]
fn refusal_of_a_file_names_the_option_that_reads_it() {
    let bot = TestBot::create("ann");
    let cases: [(_, &[u8], _); 6] = [
        (
            "import a a.csv",
            b"key,value\na,\x80",
            "--encoding windows-1252",
        ),
        ("import b b.txt", b"key;value\nb;c", "--format csv"),
        ("import c c.csv", br#"{"c": 1}"#, "--format json"),
        ("import-facts d.txt", br#"{"d": "a => b"}"#, "--format json"),
        ("import-facts e.csv", b"e => f", "--format infobot"),
        (
            "import f f.tsv",
            b"key\tvalue\texpires_at\nf\t\\N\t\\N\n",
            "--quoting backslash",
        ),
    ];
    for (line, contents, option) in cases {
        bot.write(line.rsplit(' ').next().unwrap(), contents);
        bot.fails(line, 2, option);
        assert_eq!(bot.json(&format!("{line} {option}"))["written"], 1);
    }
    assert_eq!(bot.run("get a a"), "€\n");
    assert_eq!(bot.json("export f --format json"), json!({ "f": null }));
}

#[test]
fn report_names_what_is_ignored_or_has_a_second_reading() {
    let bot = TestBot::create("ann");
    let typed: String = (0..12).map(|n| format!("{n},x\n")).collect();
    let typed = format!("key,value,by\n{typed}");
    let wide = format!("key,value{}\na,x{}\n", ",".repeat(30), ",1".repeat(30));
    // Each file has one note with this end, or none.
    let cases: &[(_, &[u8], _)] = &[
        (
            "a.tsv",
            b"key\tvalue\tby\na\tone\ntwo\tjoe\n",
            Some("lines 2, 3."),
        ),
        ("a.csv", typed.as_bytes(), Some("10, 11 and 2 more.")),
        ("a.csv", b"key,value,by\na,x,\n", None),
        ("a.csv", b"key,value,\na,x\n", None),
        (
            "a.json",
            br#"[{"key":"a","value":{"key":"a","text":"x"},"expires_at":4102444800000}]"#,
            Some("Ignored `expires_at` in 1 row."),
        ),
        (
            "a.csv",
            b"key,value,by,ttl\na,x,,5\nb,x,joe,6\nc,x, ,\n",
            Some("Ignored `ttl` in 2 rows, `by` in 1 row."),
        ),
        (
            "a.csv",
            b"key,value,,n,n\na,x,1,2,3\n",
            Some("`column 3` in 1 row, `n` in 1 row."),
        ),
        (
            "a.csv",
            b"key,value,Type,Kind,Own,author\na,x,tea,green,yes,joe\n",
            Some("`Kind` in 1 row, `Own` in 1 row, `Type` in 1 row, `author` in 1 row."),
        ),
        (
            "a.csv",
            b"key,value,Type,Kind,Own\na,x,String,Map,FALSE\n",
            None,
        ),
        ("a.csv", wide.as_bytes(), Some("`column 29` in 1 row.")),
        (
            "a.jsonl",
            br#"{"key":"a","value":"x","\u001b\n":0}"#,
            Some("` in 1 row."),
        ),
        (
            "a.json",
            br#"[{"key":"a","value":"x","ttl":5,"a":null,"b":"","c":[ ]}]"#,
            Some("Ignored `ttl` in 1 row."),
        ),
        (
            "a.json",
            br#"{"key":"a","value":"x","kind":"counter","n":1}"#,
            Some("Ignored `n` in 1 row."),
        ),
        ("a", b"a => b\n# tea => gone\n", Some("line 2 (`# tea`).")),
        ("a", b"f=> x => y\n", Some("line 1 (`f=> x`).")),
        ("a", b"milk ==> cold\n", Some("line 1 (`milk =`).")),
        ("a", b"#tea => x => y\na=b => c\n", None),
        (
            "a --encoding latin1",
            b"a => \xe9\nb => \xe2\x88\x9e\nc => d\n",
            Some("garbled: line 2."),
        ),
        ("a --encoding latin1", b"a => \xe9 \xe2\x88\x9e\n", None),
        (
            "a --encoding latin1",
            b"\xef\xbb\xbfa => \xe2\x88\x9e\n",
            None,
        ),
        ("a --encoding utf-16le", b"a\0=\0>\0\xc3\xa9", None),
    ];
    for (arguments, contents, end) in cases {
        bot.write(arguments.split(' ').next().unwrap(), contents);
        let import = format!("import-facts {arguments} --dry-run");
        let notes = bot.json(&import)["notes"].take();
        let notes: Vec<String> = serde_json::from_value(notes).unwrap();
        assert!(!notes.concat().contains(char::is_control), "{notes:?}");
        match end {
            Some(end) => assert_matches!(&notes[..], [note] if note.ends_with(end), "{end}"),
            None => assert_matches!(&notes[..], []),
        }

        let text = bot.run(&import);
        assert_eq!(
            text.split(char::is_control).count(),
            notes.len() + 2,
            "{text}"
        );
    }
}

#[test]
fn total_is_imported_if_it_is_a_whole_number_in_every_locale() {
    let bot = TestBot::create("ann");
    let rows = "key;value\na;1250.0\nb;1,25E+3\nc;-1,250,000\nd;1,250\ne;1.000\nf;2.5";
    bot.write("in.csv", rows);
    bot.fails("import n in.csv --kind counter", 2, "3 entries were not");
    let totals = ["a", "b", "c"].map(|key| bot.json(&format!("get n {key}")));
    assert_eq!(totals, [1_250, 1_250, -1_250_000]);
}

#[test]
fn endless_input_is_refused_with_its_limit() {
    let bot = TestBot::create("ann");
    for (line, limit) in [("put n k -", "65024"), ("migrate -", "8192")] {
        let zeros = std::fs::File::open("/dev/zero").unwrap();
        let mut process = Process::spawn(bot.command(line).stdin(zeros));
        assert_eq!(process.wait(), Some(2));
        assert!(process.stderr().contains(limit), "{}", process.stderr());
    }
}

#[cfg(target_os = "linux")]
#[test]
fn wrong_or_oversized_file_is_refused_in_little_memory() {
    let bot = TestBot::create("ann");
    bot.write("log", "12:00 <ann> hello, world\n".repeat(2_000_000));
    bot.write(
        "map",
        format!("{{{}\"a\":1}}", "\"a\":1,".repeat(1_000_000)),
    );
    bot.write(
        "dump.json",
        json!({ "a": "tea ".repeat(12_000_000) }).to_string(),
    );
    bot.write("cut.json", format!("{{{}", "\"a\":1,".repeat(2_000_000)));
    let rows = "{\"key\":\"a\",\"value\":1}\n".repeat(600_000);
    bot.write("cut.jsonl", rows + "{");
    let image = std::fs::File::create(bot.path("image")).unwrap();
    image.set_len(2 << 30).unwrap();

    for (line, cause) in [
        ("import notes log", "check --format"),
        ("import notes log --format csv", "no line"),
        ("import-facts log", "no factoids"),
        ("import notes map", "--format json"),
        ("import notes dump.json", "1 entry was not"),
        ("import notes cut.json", "EOF"),
        ("import notes cut.jsonl", "EOF"),
        ("import notes image", "longer than"),
    ] {
        // The log and the dump have about 50 MB.
        let script = format!("ulimit -d 90000; exec \"$0\" -d bot {line}");
        let mut shell = isolated("sh", &bot.path(""));
        let mut import = Process::spawn(shell.args(["-c", &script, PROGRAM]));
        assert_eq!(import.wait(), Some(2), "{line}: {}", import.stderr());
        assert!(import.stderr().contains(cause), "{}", import.stderr());
    }
}

#[test]
fn karma_of_two_spellings_is_added_up_once() {
    let bot = TestBot::create("ann");
    bot.write(
        "karma.json",
        r#"{"Bob": 2, "tea": 1, "@bob": 600, "bob:": 40}"#,
    );
    for expected in [[2, 2, 0], [0, 4, 0]] {
        let report = bot.json("import chat-karma karma.json");
        assert_eq!(counts(&report), json!(expected));
        assert_eq!(bot.run("get chat-karma bob"), "642\n");
    }

    // An invalid or repeated row is rejected, and takes no other spelling with it.
    bot.write("karma.csv", "key,value\nEVE,many\nEve,-3\neve,10\neve,10\n");
    bot.fails("import chat-karma karma.csv", 2, "2 entries were not");
    assert_eq!(bot.run("get chat-karma eve"), "7\n");
    bot.write(
        "karma.csv",
        "key,value,expires_at\nkim,5,\n@kim,1,4102444800000\n",
    );
    bot.fails("import chat-karma karma.csv", 2, "1 entry was not");
    assert_eq!(bot.run("get chat-karma kim"), "5\n");
}

#[test]
fn every_import_of_karma_uses_the_keys_of_the_chat() {
    let bot = TestBot::create("ann");
    for (name, key) in [
        (" Kim, ", "kim"),
        ("\u{2}@joe\u{2}", "joe"),
        ("@Zoe\u{308}", "zoë"),
        ("\"a = b\"", "a = b"),
        ("@bob:tea.org", "@bob:tea.org"),
        ("@types/node", "@types/node"),
    ] {
        bot.write("karma.json", json!({ name: 5 }).to_string());
        bot.run("import chat-karma karma.json");
        let params = json!({ "channel": "#tea", "scores": [{ "name": name, "score": 7 }] });
        bot.run(&format!("rpc chat.import_karma '{params}'"));

        let totals = ["", "#tea  "].map(|it| bot.json(&format!("get chat-karma '{it}{key}'")));
        assert_eq!(totals, [5, 7], "{name}");
    }
}

#[test]
fn score_with_two_spaces_is_found_or_rejected_and_any_channel_is_exported() {
    let bot = TestBot::create("ann");
    let scores = json!({ "green  tea": 1, "  Bob  ": 2, "#Tea  Joe": 3, "!a:example.org  joe": 4 });
    bot.write("karma.json", scores.to_string());
    let report = bot.fails("import chat-karma karma.json", 2, "1 entry was not");
    assert!(report.contains("rejected `green  tea`"), "{report}");
    assert!(report.contains("; write one space"), "{report}");

    let score = |bot: &TestBot, params: Value| bot.json(&format!("rpc chat.karma '{params}'"));
    let mut added = json!({ "key": "joe", "channel": "Tea room", "amount": 5 });
    score(&bot, added.clone());
    added["amount"].take();
    let copy = TestBot::create("copy");
    copy.write("karma.csv", bot.run("export chat-karma --format csv"));
    copy.run("import chat-karma karma.csv");
    for (params, expected) in [
        (json!({ "key": "bob" }), 2),
        (json!({ "key": "joe", "channel": "#tea" }), 3),
        (json!({ "key": "joe", "channel": "!a:example.org" }), 4),
        (added, 5),
    ] {
        assert_eq!(score(&copy, params), expected);
    }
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
fn failed_or_killed_export_leaves_no_file_with_its_name() {
    let bot = TestBot::create("ann");
    bot.run(&format!("put facts tea {}", "x".repeat(60_000)));
    // A write beyond the limit fails if the signal is ignored, and otherwise kills the process.
    for (trap, status) in [("trap '' XFSZ", Some(1)), ("ulimit -c 0", None)] {
        let script = format!("{trap}; ulimit -f 20; exec \"$0\" -d bot export facts out");
        let mut shell = isolated("sh", &bot.path(""));
        let mut export = Process::spawn(shell.args(["-c", &script, PROGRAM]));
        assert_eq!(export.wait(), status);
        assert!(!bot.path("out").exists());
    }
}

#[test]
fn counters_are_imported_once() {
    let bot = TestBot::create("ann");
    bot.run("increment karma c 1");
    bot.write("karma.csv", "key,value\nrust,50\nc,7\n");
    bot.fails("import karma karma.csv", 2, "--kind counter");
    for line in ["--dry-run", ""] {
        let report = bot.json(&format!("import karma karma.csv --kind counter {line}"));
        assert_eq!(counts(&report), json!([1, 1, 0]));
    }
    let totals = || ["c", "rust"].map(|key| bot.json(&format!("get karma {key}")));
    assert_eq!(totals(), [1, 50]);
    bot.run("import karma karma.csv --kind counter --overwrite");
    assert_eq!(totals(), [7, 50]);
    let report = bot.json("import karma karma.csv --kind counter --overwrite");
    assert_eq!(counts(&report), json!([0, 2, 0]));
}

#[test]
fn export_restores_every_kind_with_its_dates() {
    let (old, new) = (TestBot::create("old"), TestBot::create("new"));
    old.run("put mixed tea hot --ttl 1d");
    old.run("put mixed tea green --kind per-author");
    old.run("increment mixed tea -5");
    let rows = |bot: &TestBot, namespace: &str| {
        let mut rows = bot.json(&format!("export {namespace} --format json"));
        for row in rows.as_array_mut().unwrap() {
            row["author"].take();
        }
        rows
    };
    assert_eq!(rows(&old, "mixed").as_array().unwrap().len(), 3);
    for format in ["json", "jsonl", "csv"] {
        let file = format!("mixed.{format}");
        new.write(&file, old.run(&format!("export mixed --format {format}")));
        let import = format!("import {format} {file}");
        new.fails(&format!("{import} --kind map"), 2, "omit --kind");
        assert_eq!(counts(&new.json(&import)), json!([3, 0, 0]));
        assert_eq!(counts(&new.json(&import)), json!([0, 3, 0]));
        assert_eq!(rows(&new, format), rows(&old, "mixed"));
    }
}

#[test]
fn log_keeps_its_order_in_every_format() {
    let bot = TestBot::create("ann");
    // The ids descend. Equal dates span two requests, and the last dates are in the future.
    let rows = (0..110_u64).map(|n| {
        let date = if n < 105 { 5_000 } else { u64::MAX };
        json!({ "key": format!("#tea/{}", 999 - n), "value": n, "written_at": date })
    });
    bot.write("in.json", Value::from_iter(rows).to_string());
    let assert_ordered = |namespace: &str| {
        let values = log_field(&bot, namespace, "value");
        assert_eq!(values, Value::from_iter(0..110), "{namespace}");
    };
    bot.run("import quotes in.json");
    assert_ordered("quotes");
    for format in ["json", "jsonl", "csv"] {
        bot.run(&format!("export quotes out.{format}"));
        bot.run(&format!("import {format} out.{format}"));
        assert_ordered(format);
    }
    bot.run("import quotes out.csv --overwrite");
    assert_ordered("quotes");
}

#[test]
fn undated_imports_into_one_log_follow_each_other() {
    let bot = TestBot::create("ann");
    write_log(&bot, "first.json", 0..3, false);
    write_log(&bot, "second.json", 4..7, false);
    bot.run("import quotes first.json");
    bot.run("put quotes #tea/between 3 --parse");
    bot.run("import quotes second.json");
    assert_eq!(log_field(&bot, "quotes", "value"), Value::from_iter(0..7));
}

#[test]
fn cutoff_voids_an_undated_import() {
    let ann = TestBot::create("ann");
    let bob = ann.admit("bob", "learner");
    bob.write("pack.json", r#"{"tea": "wrong"}"#);
    bob.run("import facts pack.json");
    bob.run("import-facts pack.json");
    let namespaces = || ann.json("list").as_array().unwrap().len();
    wait_until(|| namespaces() == 2);
    ann.run("propose remove bob --cutoff 1h");
    wait_until(|| namespaces() == 0);
}

#[test]
fn restored_records_follow_the_others_in_their_order() {
    let bot = TestBot::create("ann");
    write_log(&bot, "log.json", 0..6, true);
    for (log, option) in [("first", "--restore-deleted"), ("second", "--overwrite")] {
        bot.run(&format!("import {log} log.json"));
        bot.run(&format!("put {log} #tea/later 6 --parse"));
        for n in [4, 2, 3] {
            bot.run(&format!("delete {log} #tea/{}", 999 - n));
        }
        let import = format!("import {log} log.json {option}");
        assert_eq!(counts(&bot.json(&import)), json!([3, 3, 0]));
        assert_eq!(log_field(&bot, log, "value"), json!([0, 1, 5, 6, 2, 3, 4]));
    }
}

#[test]
fn overwriting_import_keeps_the_dates_of_new_keys_and_skips_equal_values() {
    let bot = TestBot::create("ann");
    write_log(&bot, "log.json", 0..4, true);
    bot.run("put quotes #tea/997 2 --parse");
    bot.run("put quotes #tea/996 defaced");
    for option in ["--dry-run", ""] {
        let report = bot.json(&format!("import quotes log.json --overwrite {option}"));
        assert_eq!(counts(&report), json!([3, 1, 0]));
    }
    assert_eq!(log_field(&bot, "quotes", "value"), Value::from_iter(0..4));
    let dates = log_field(&bot, "quotes", "written_at");
    assert_eq!([&dates[0], &dates[1]], [5_000, 5_001]);
}

#[test]
fn numbers_pass_through_every_subcommand_unchanged() {
    let value = r#"{"z":176272017118134884668447416916580492392,"a":[1794954350.8709195,1e999]}"#;
    let bot = TestBot::create("ann");
    let mut watch = bot.subscribe("watch first -n 1");
    bot.run(&format!("put first k {value} --parse"));
    assert_eq!(watch.wait(), Some(0));
    bot.run("export first out.csv");
    bot.run("import second out.csv");
    bot.run(&format!(
        r#"rpc put {{"namespace":"third","key":"k","value":{value}}}"#
    ));
    let get = r#"--json rpc get {"namespace":"third","key":"k"}"#;
    let lines = [
        "get second k",
        "--json list second",
        "--json history second k",
        "export second",
        get,
    ];
    for output in lines
        .map(|line| bot.run(line))
        .into_iter()
        .chain([watch.stdout()])
    {
        assert!(output.contains(value), "{output}");
    }
}

#[test]
fn deepest_value_can_be_listed_and_exported_and_a_deeper_one_is_refused() {
    let nested = |depth| ["[".repeat(depth), "]".repeat(depth)].concat();
    let bot = TestBot::create("ann");
    bot.fails(
        &format!("put facts k {} --parse", nested(65)),
        2,
        "64 levels",
    );
    bot.run(&format!("put facts k {} --parse", nested(64)));
    for line in ["list facts", "history facts k", "export facts"] {
        assert!(bot.json(line).to_string().contains(&nested(64)), "{line}");
    }
}

#[test]
fn expired_rows_are_counted_separately() {
    let bot = TestBot::create("ann");
    let rows = "key,value,expires_at\nbob,x,2020-01-01T00:00:00Z\neve,x,\n";
    bot.write("mutes.csv", rows);
    assert_eq!(
        bot.run("import mutes mutes.csv"),
        "1 written, 0 skipped, 0 rejected, 1 expired\n"
    );
    assert_eq!(
        bot.json("export mutes --format json"),
        json!({ "eve": "x" })
    );
}

#[test]
fn bot_that_has_not_caught_up_refuses_to_import_and_keeps_dates_if_forced() {
    let mut ann = TestBot::create("ann");
    let address = ann.address();
    let mut bob = ann.admit("bob", "learner");
    bob.stop();
    ann.run("put facts rules new");
    ann.run("put chat-facts faq --parse '{\"key\":\"faq\",\"text\":\"new\"}'");
    ann.stop();
    bob.start("run");
    let rows = ["rules", "faq"].map(|key| {
        let fact = json!({ "key": key, "text": "old", "changed_at": 5_000 });
        (
            json!({ "key": key, "value": "old", "written_at": 5_000 }),
            json!({ "key": key, "value": fact }),
        )
    });
    let (values, facts): (Vec<_>, Vec<_>) = rows.into_iter().unzip();
    bob.write("values.json", json!(values).to_string());
    bob.write("pack.json", json!(facts).to_string());
    for import in ["import facts values.json", "import-facts pack.json"] {
        bob.fails(&format!("{import} --timeout 1s"), 6, "has not caught up");
        let report = bob.json(&format!("{import} --no-wait"));
        assert_eq!(counts(&report), json!([2, 0, 0]));
    }

    ann.start(&format!("run --listen {address}"));
    wait_until(|| ann.json("status")["data"]["root"] == bob.json("status")["data"]["root"]);
    for bot in [&ann, &bob] {
        let facts = bot.json("export facts --format json");
        assert_eq!(facts, json!({ "rules": "new", "faq": "old" }));
        assert_eq!(bot.json("get chat-facts faq")["value"]["text"], "new");
    }
}

#[test]
fn undated_import_keeps_the_values_and_deletions_of_an_absent_member() {
    let mut ann = TestBot::create("ann");
    let mut bob = ann.admit("bob", "learner");
    let mut cleo = ann.admit("cleo", "learner");
    let run_ann = format!("run --listen {}", ann.address());
    ann.stop();
    bob.stop();
    cleo.run("put notes wifi mine");
    cleo.run("put notes spam mine");
    cleo.run("delete notes spam");
    cleo.run(r#"put chat-facts wifi --parse {"key":"wifi","text":"mine"}"#);
    cleo.stop();

    ann.start(&run_ann);
    bob.start("run");
    ann.write(
        "old.json",
        r#"{"wifi": "old", "spam": "old", "bus": "old"}"#,
    );
    for import in ["import notes old.json", "import-facts old.json"] {
        assert!(ann.run(import).contains("Another member may have"));
    }

    cleo.start("run");
    wait_until(|| ann.json("status")["data"]["root"] == cleo.json("status")["data"]["root"]);
    let notes = ann.json("export notes --format json");
    assert_eq!(notes, json!({ "wifi": "mine", "bus": "old" }));
    assert_eq!(ann.json("get chat-facts wifi")["value"]["text"], "mine");
}

#[test]
fn repeated_import_follows_its_earlier_rows_and_loses_to_an_absent_member() {
    let mut ann = TestBot::create("ann");
    let mut cleo = ann.admit("cleo", "learner");
    let run_ann = format!("run --listen {}", ann.address());
    write_log(&ann, "log.json", 0..3, false);
    assert_eq!(ann.json("import quotes log.json")["dated_back"], false);
    ann.stop();
    cleo.run("put quotes #tea/993 6 --parse");
    cleo.stop();

    // The file has grown. Its row 5 is also written by hand, which is later than cleo's write.
    ann.start(&run_ann);
    ann.run("put quotes #tea/994 5 --parse");
    write_log(&ann, "log.json", 0..7, false);
    let report = ann.json("import quotes log.json --no-wait");
    assert_eq!(counts(&report), json!([3, 4, 0]));
    assert_eq!(report["dated_back"], true);

    cleo.start("run");
    wait_until(|| ann.json("status")["data"]["root"] == cleo.json("status")["data"]["root"]);
    let values = log_field(&ann, "quotes", "value");
    assert_eq!(values, json!([0, 1, 2, 3, 4, 6, 5]));
    assert_eq!(ann.json("get quotes #tea/993")["author"]["name"], "cleo");
}

#[test]
fn exported_factoid_without_a_change_keeps_the_date_of_its_row() {
    let bot = TestBot::create("ann");
    let fact = json!({ "key": "tea", "text": "hot" });
    let row = json!({ "key": "tea", "value": fact, "written_at": 1_700_000_000_000_u64 });
    bot.write("facts.jsonl", row.to_string());
    bot.run("import-facts facts.jsonl");
    assert_eq!(
        bot.json("get chat-facts tea")["written_at"],
        row["written_at"]
    );
}

#[test]
fn import_says_that_it_waits_for_a_member_that_has_fallen_silent() {
    let ann = TestBot::create("ann");
    let bob = ann.admit("bob", "learner");
    ann.write("notes.json", r#"{"bus": "old"}"#);
    wait_until(|| ann.json("rpc compare_data") == json!([]));
    let pid = Pid::from_child(&bob.process.as_ref().unwrap().child);
    kill_process(pid, Signal::STOP).unwrap();

    // His last confirmation counts for a few more seconds.
    wait_until(|| {
        let mut import = ann.spawn("import notes notes.json --timeout 3s");
        assert_eq!(import.wait(), Some(0));
        import
            .stderr()
            .contains("no confirmation of its data from bob")
    });
}

#[test]
fn counters_are_not_imported_while_a_writer_is_absent() {
    let ann = TestBot::create("ann");
    let _bob = ann.admit("bob", "learner");
    // A member that is admitted and never runs.
    let cleo = interbot::Identity::from_seed([1; 32]).id();
    ann.run(&format!("propose admit {cleo} --name cleo --role learner"));
    wait_until(|| ann.json("status")["members"] == 3);
    ann.write("scores.json", r#"{"rust": 5}"#);
    ann.run("import facts scores.json");
    ann.fails(
        "import karma scores.json --kind counter --timeout 2s",
        6,
        "cleo",
    );
    assert_eq!(ann.json("get karma rust --kind counter"), 0);

    let params = json!({ "scores": [{ "name": "rust", "score": 5 }], "no_wait": true });
    let report = ann.json(&format!("rpc chat.import_karma {params}"));
    assert_eq!(report["written"], 1);
}

#[test]
fn absent_reader_does_not_hold_up_an_import_of_counters() {
    let ann = TestBot::create("ann");
    ann.admit("bob", "reader").stop();
    ann.write("scores.json", r#"{"rust": 5}"#);
    wait_until(|| ann.json("status")["links"] == 0);
    ann.run("import karma scores.json --kind counter --timeout 2s");
    assert_eq!(ann.json("get karma rust"), 5);
}

#[test]
fn per_author_rows_of_other_bots_are_copied_only_on_request() {
    let ann = TestBot::create("ann");
    let bob = ann.admit("bob", "learner");
    ann.run("put votes tea yes --kind per-author");
    bob.run("put votes tea no --kind per-author");
    bob.run("put votes milk no --kind per-author");
    wait_until(|| ann.run("export votes").lines().count() == 3);
    ann.run("export votes votes.jsonl");
    assert_eq!(
        counts(&ann.json("import copy votes.jsonl")),
        json!([1, 2, 0])
    );
    assert_eq!(ann.run("get copy tea"), "yes\n");

    let new = TestBot::create("new");
    new.write("votes.jsonl", ann.run("export votes"));
    let report = new.run("import votes votes.jsonl");
    assert!(report.starts_with("1 written, 2 skipped"), "{report}");
    let bob_id = bob.json("status")["bot"]["id"].take();
    let bob_id = bob_id.as_str().unwrap();
    assert!(report.contains(bob_id), "{report}");
    let report = new.json(&format!("import votes votes.jsonl --author {bob_id}"));
    assert_eq!(counts(&report), json!([1, 2, 0]));
    assert_eq!(new.run("get votes tea"), "yes\n");
    assert_eq!(new.run("get votes milk"), "no\n");

    // In one community, ann's own row would count twice.
    bob.write("votes.jsonl", ann.run("export votes"));
    bob.run("import copy votes.jsonl");
    assert_eq!(bob.run("get copy tea"), "no\n");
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
fn rows_that_the_chat_commands_would_ignore_are_rejected() {
    let bot = TestBot::create("ann");
    bot.write("rows.json", r#"{"*!*@*": "everybody"}"#);
    bot.fails("import chat-bans rows.json --kind map", 2, "per-author");
    for (namespace, reason) in [("chat-bans", "cannot ban"), ("chat-facts", "import-facts")] {
        let report = bot.fails(&format!("import {namespace} rows.json"), 2, "not imported");
        assert!(report.contains(reason), "{report}");
    }
    assert_eq!(bot.json("list"), json!([]));
}

#[test]
fn row_under_a_false_key_does_not_replace_a_factoid() {
    let bot = TestBot::create("ann");
    let rows = json!({
        "aaa": { "key": "tea", "text": "forged" },
        "tea": { "key": "Tea", "text": "hot" },
    });
    bot.write("rows.json", rows.to_string());
    for import in ["import chat-facts rows.json", "import-facts rows.json"] {
        let report = bot.fails(&format!("{import} --overwrite"), 2, "1 entry was not");
        assert!(report.contains("rejected `aaa`"), "{report}");
        assert_eq!(bot.json("get chat-facts tea")["value"]["text"], "hot");
    }
}

#[test]
fn import_of_factoids_names_an_unreadable_format_and_reports_line_breaks() {
    let bot = TestBot::create("ann");
    bot.write("binary", b"tea => hot\0");
    bot.fails("import-facts binary", 2, "not UTF-8 text");
    bot.write("facts.json", r#"{"tea": "hot\nwater"}"#);
    assert!(
        bot.run("import-facts facts.json")
            .contains("1 factoid has line breaks")
    );
}

#[test]
fn export_at_an_earlier_time_has_every_kind_as_it_was() {
    let bot = TestBot::create("ann");
    // More than one page, with a value that is stored apart from its entry.
    let rows = (0..1_100).map(|n| json!({ "key": format!("{}", 9_999 - n), "value": n }));
    bot.write("in.json", Value::from_iter(rows).to_string());
    bot.run("import mixed in.json");
    bot.run(&format!("put mixed long {}", "x".repeat(2_000)));
    bot.run("put mixed tea green --kind per-author --ttl 1d");
    bot.run("increment mixed tea 5");
    let before = bot.run("export mixed");
    let at = humantime::format_rfc3339_millis(std::time::SystemTime::now()).to_string();

    for change in [
        "put mixed long short",
        "put mixed new 1",
        "delete mixed 9999",
        "delete mixed tea --kind per-author",
        "delete mixed tea --kind counter",
    ] {
        bot.run(change);
    }
    assert_eq!(bot.run(&format!("export mixed --at {at}")), before);
    assert_eq!(bot.run("export mixed --at 0s"), bot.run("export mixed"));
    assert_eq!(bot.run("export mixed --at 1h"), "");
    bot.fails("export mixed --at 31d", 2, "reaches back only to");
    bot.fails("export mixed --at 2999-01-01T00:00:00Z", 2, "future");
    bot.fails("export mixed --at 2026-01-01T00:00:00", 2, "Z or an offset");
    let nine_hours_earlier = at.replace('Z', "+09:00");
    assert_eq!(
        bot.run(&format!("export mixed --at {nine_hours_earlier}")),
        ""
    );
}
