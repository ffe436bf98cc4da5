//! The rule of every import, on generated files: a line is written as its author meant it, or the
//! report or the error names it.

use serde_json::{Map, Value, json};

use crate::support::TestBot;

const ROWS: usize = 6;
const CUTS: usize = 6;
/// The parts of the texts. The last two need quoting or escapes in a table.
const PIECES: [&str; 15] = [
    "tea", " hot ", "\"", "\"a\"", ",", ";", "\\", "\\n", "茶", "key", "007", " => ", "=1", "\t",
    "\n",
];

/// The columns of an export, and another spelling of the first two.
const COLUMNS: &str = "key value type key_type kind expires_at written_at author own Key VALUE";

/// A text that CSV does not quote, so that only the missing cells show a cut in it.
const PLAIN: &str = "Quite hot";

type Rows = Map<String, Value>;

/// A linear congruential generator.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005) + 1;
        (self.0 >> 33) as usize % bound
    }

    /// Returns rows of `pieces`. Half of their keys sort before a header.
    fn rows(&mut self, name: &str, pieces: &[&str]) -> Rows {
        let row = |index: usize| {
            let start = ["Q", "\"Q"][self.below(2)];
            let middle: String = (0..3).map(|_| pieces[self.below(pieces.len())]).collect();
            let end = ["y", "y\""][self.below(2)];
            let key = format!("{}{index}{name}", ["a", "z"][index % 2]);
            match index {
                2 => (key, json!(PLAIN)),
                _ => (key, json!(format!("{start}{middle}{end}"))),
            }
        };
        (0..ROWS).map(row).collect()
    }
}

/// A bot, and the values that a file may give it.
struct Checker {
    bot: TestBot,
    values: Rows,
    factoids: Rows,
    imports: usize,
}

impl Checker {
    fn new() -> Self {
        Self {
            bot: TestBot::create("ann"),
            values: Rows::new(),
            factoids: Rows::new(),
            imports: 0,
        }
    }

    /// Stores `rows` in `namespace` and as factoids, from a file without any doubt.
    fn store(&mut self, namespace: &str, rows: &Rows) {
        self.bot.write("clean.json", json!(rows).to_string());
        self.bot.run(&format!("import {namespace} clean.json"));
        self.bot.run("import-facts clean.json");
        self.values.extend(rows.clone());
        self.factoids = self.export_factoids();
    }

    fn export(&self, namespace: &str) -> Rows {
        let json = self.bot.run(&format!("export {namespace} --format json"));
        serde_json::from_str(&json).unwrap()
    }

    fn export_factoids(&self) -> Rows {
        let factoids = self.export("chat-facts").into_iter();
        factoids
            .map(|(key, fact)| (key, fact["text"].clone()))
            .collect()
    }

    /// Returns the number of written rows and of all rows in the report, or the refusal.
    fn counts(&self, command: &str) -> Result<[usize; 2], String> {
        let line = format!("--json {command}");
        let output = self.bot.command(&line).output().unwrap();
        let Ok(report) = serde_json::from_slice::<Value>(&output.stdout) else {
            assert_eq!(output.status.code(), Some(2), "{output:?}");
            return Err(String::from_utf8(output.stderr).unwrap());
        };
        let count = |name| report[name].as_u64().unwrap() as usize;
        let rejected = report["rejected"].as_array().unwrap().len();
        assert_eq!(output.status.success(), rejected == 0);
        Ok([
            count("written"),
            count("written") + count("skipped") + rejected,
        ])
    }

    fn import_factoids(&self, options: &str) -> Result<[usize; 2], String> {
        let counts = self.counts(&format!("import-facts file --overwrite {options}"));
        assert_eq!(self.export_factoids(), self.factoids, "{options}");
        counts
    }

    /// Imports `file` with both commands, and checks that they store no other values.
    fn import(&mut self, file: &[u8], options: &str) -> Result<[usize; 2], String> {
        println!("{options}:\n{}", String::from_utf8_lossy(file));
        self.bot.write("file", file);
        self.imports += 1;
        let namespace = format!("copy{}", self.imports);
        let counts = self.counts(&format!("import {namespace} file {options}"));

        let stored = self.export(&namespace);
        assert_eq!(stored.len(), counts.as_ref().map_or(0, |it| it[0]));
        for (key, value) in &stored {
            assert_eq!(Some(value), self.values.get(key), "{key}");
        }
        assert_eq!(self.import_factoids(options).ok(), counts.clone().ok());
        counts
    }

    /// Checks that `file` gives all its `rows`, if necessary with the `choice` that an error names.
    fn import_whole(&mut self, file: &str, rows: usize, format: &str, choice: &str) {
        let options = format!("--format {format}");
        let counts = self.import(file.as_bytes(), &options).or_else(|refusal| {
            assert!(refusal.contains(&format!("`{choice}`")), "{refusal}");
            self.import(file.as_bytes(), &format!("{options} {choice}"))
        });
        assert_eq!(counts, Ok([rows, rows]));
    }
}

/// Runs `check` with two exports in every format.
fn with_exports(check: impl Fn(&mut Checker, &mut Random, &str, [String; 2])) {
    let mut checker = Checker::new();
    for seed in 0..2 {
        println!("seed {seed}");
        let mut random = Random(seed);
        let namespaces = ["first", "second"].map(|name| format!("{name}{seed}"));
        for namespace in &namespaces {
            checker.store(namespace, &random.rows(namespace, &PIECES));
        }
        for format in ["json", "jsonl", "csv", "tsv"] {
            let export = |name| checker.bot.run(&format!("export {name} --format {format}"));
            let exports = namespaces.each_ref().map(export);
            check(&mut checker, &mut random, format, exports);
        }
    }
}

#[test]
fn export_of_the_names_of_columns_gives_all_its_rows_and_no_note() {
    let bot = TestBot::create("ann");
    let names: Vec<_> = COLUMNS.split(' ').collect();
    // Each name is the value of each name in one of the rounds.
    for round in 0..names.len() {
        let values = names.iter().cycle().skip(round).map(|name| json!(name));
        let rows: Rows = names.iter().map(|it| it.to_string()).zip(values).collect();
        bot.write("clean.json", json!(rows).to_string());
        bot.run(&format!("import names{round} clean.json --format json"));

        for format in ["json", "jsonl", "csv", "tsv"] {
            let file = format!("{round}.{format}");
            bot.run(&format!("export names{round} {file}"));
            let report = bot.json(&format!("import {file} {file}"));
            assert_eq!(report["notes"], json!([]), "{file}");

            let copy = bot.json(&format!("export {file} --format json"));
            let copy = copy.as_array().unwrap().iter();
            let copy = copy.map(|row| (row["key"].as_str().unwrap().into(), row["value"].clone()));
            assert_eq!(copy.collect::<Rows>(), rows, "{file}");
        }
    }
}

#[test]
fn sorted_export_gives_all_its_rows_or_asks_for_the_header() {
    with_exports(|checker, _, format, [export, _]| {
        let options = format!("--format {format}");
        let mut lines: Vec<_> = export.split_inclusive('\n').collect();
        lines.sort_unstable();
        let counts = checker.import(lines.concat().as_bytes(), &options);
        match format {
            "json" => assert!(counts.is_err()),
            "jsonl" => assert_eq!(counts, Ok([ROWS; 2])),
            _ => {
                assert!(counts.unwrap_err().contains("move the header to the top"));
                lines.sort_by_key(|line| !export.starts_with(line));
                let counts = checker.import(lines.concat().as_bytes(), &options);
                assert_eq!(counts, Ok([ROWS; 2]));
            }
        }
    });
}

#[test]
fn joined_exports_give_all_their_rows() {
    with_exports(|checker, _, format, exports| {
        let counts = checker.import(exports.concat().as_bytes(), &format!("--format {format}"));
        assert_eq!(counts.ok(), (format != "json").then_some([2 * ROWS; 2]));
    });
}

#[test]
fn cut_export_accounts_for_each_row_that_has_begun() {
    with_exports(|checker, random, format, [export, _]| {
        // Most of a row is its date and author, so half of the cuts aim at a value.
        let values: Vec<_> = export.match_indices('Q').map(|(index, _)| index).collect();
        for index in 0..CUTS {
            let len = match index % 2 {
                0 => random.below(export.len()),
                _ => values[random.below(values.len())] + 1,
            };
            let cut = &export.as_bytes()[..len];
            let lines = cut.split_inclusive(|byte| *byte == b'\n').count();
            if let Ok([_, total]) = checker.import(cut, &format!("--format {format}")) {
                let expected = match format {
                    "json" => ROWS,
                    "jsonl" => lines,
                    _ => lines.saturating_sub(1),
                };
                assert_eq!(total, expected);
            }
        }
    });
}

#[test]
fn cut_export_that_is_sorted_or_joined_has_no_other_values() {
    with_exports(|checker, random, format, [export, other]| {
        let anywhere = export.floor_char_boundary(random.below(export.len()));
        for len in [export.find(PLAIN).unwrap() + 3, anywhere] {
            let cut = &export[..len];
            // The descending order moves the fragment from the end, and `sort` ends its line.
            let mut lines: Vec<_> = cut.lines().collect();
            let header_len = usize::from(format.ends_with("sv")).min(lines.len());
            lines[header_len..].sort_unstable_by(|a, b| b.cmp(a));

            let sorted = lines.join("\n") + "\n";
            for file in [sorted, format!("{cut}{other}"), format!("{cut}\n{other}")] {
                // A refusal is right too. The checker compares whatever is stored.
                let _ = checker.import(file.as_bytes(), &format!("--format {format}"));
            }
        }
    });
}

#[test]
fn files_of_other_programs_give_all_their_rows() {
    let spreadsheet: fn(&str) -> String = |text| match text.contains(['"', ',', '\t', '\n']) {
        true => format!("\"{}\"", text.replace('"', "\"\"")),
        false => text.into(),
    };
    let jq: fn(&str) -> String = |text| {
        let text = text.replace('\\', "\\\\");
        text.replace('\t', "\\t").replace('\n', "\\n")
    };
    let sqlite: fn(&str) -> String = str::to_owned;
    let single_line = &PIECES[..PIECES.len() - 2];
    let write = |rows: &Rows, separator: &str, cell: fn(&str) -> String| -> String {
        let line = |(key, text): (&String, &Value)| {
            format!("{key}{separator}{}\n", cell(text.as_str().unwrap()))
        };
        rows.iter().map(line).collect()
    };

    let mut checker = Checker::new();
    for seed in 0..3 {
        println!("seed {seed}");
        let mut random = Random(seed);
        for (name, delimiter, quoting, cell, pieces) in [
            ("comma", ",", "csv", spreadsheet, &PIECES[..]),
            ("tab", "\t", "csv", spreadsheet, &PIECES),
            ("jq", "\t", "backslash", jq, &PIECES),
            ("sqlite", "\t", "none", sqlite, single_line),
        ] {
            let name = format!("{name}{seed}");
            let rows = random.rows(&name, pieces);
            checker.store(&name, &rows);
            let file = format!("key{delimiter}value\n{}", write(&rows, delimiter, cell));
            checker.import_whole(&file, ROWS, "csv", &format!("--quoting {quoting}"));

            if quoting == "none" {
                let arrow = [" => ", "\t=> ", " =is=>\t"][seed as usize];
                checker.bot.write("file", write(&rows, arrow, cell));
                assert_eq!(checker.import_factoids(""), Ok([ROWS, ROWS]));
            }
        }
    }
}
