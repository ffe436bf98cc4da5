//! Checks that the vector names and bytes which the manual's worked examples quote are in the test
//! vectors.

use std::fs;

/// The page, the heading and the test vector file of each worked example.
const EXAMPLES: [(&str, &str, &str); 4] = [
    ("membership", "a round", "membership-consensus"),
    ("membership", "joining", "membership-messages"),
    ("data", "a session", "data-sync"),
    ("data", "catching up", "data-sync"),
];

fn read(path: &str) -> String {
    fs::read_to_string(format!("{}/{path}", crate::ROOT)).expect("a readable file")
}

/// Returns the text of the example `title` without its diagrams, on one line.
fn prose(page: &str, title: &str) -> String {
    let page = read(&format!("src/manual/{page}.md"));
    let heading = format!("### Example: {title}");
    let lines = page.lines().skip_while(|line| *line != heading).skip(1);
    let words: Vec<&str> = lines
        .take_while(|line| !line.starts_with('#'))
        .flat_map(str::split_whitespace)
        .collect();
    words.join(" ").split("```").step_by(2).collect()
}

fn enclosed_in(text: &str, delimiter: char) -> impl Iterator<Item = &str> {
    text.split(delimiter).skip(1).step_by(2)
}

#[test]
fn worked_examples_quote_the_test_vectors() {
    for (page, title, file) in EXAMPLES {
        let text = prose(page, title);
        let names: Vec<String> = enclosed_in(&text, '"')
            .map(|name| format!("\"{name}\""))
            .collect();
        let bytes: Vec<String> = enclosed_in(&text, '`')
            .map(|code| code.replace(' ', ""))
            .filter(|code| code.bytes().all(|byte| byte.is_ascii_hexdigit()))
            .collect();
        assert!(!names.is_empty(), "{title}: no vector is named");
        assert!(!bytes.is_empty(), "{title}: no bytes are quoted");

        let vectors = read(&format!("tests/vectors/{file}.json"));
        for quoted in names.iter().chain(&bytes) {
            assert!(vectors.contains(quoted), "{title}: {file} lacks {quoted}");
        }
    }
}
