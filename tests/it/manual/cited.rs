//! Checks that the tests which the threat model cites for its mitigations exist.

use std::fs;
use std::path::Path;

/// Returns the concatenation of all Rust source files in `directory`, recursively.
fn code(directory: &Path) -> String {
    let paths = fs::read_dir(directory)
        .expect("readable directory")
        .map(|entry| entry.expect("an entry").path());
    let text = |path: std::path::PathBuf| match path.extension() {
        None if path.is_dir() => code(&path),
        Some(end) if end == "rs" => fs::read_to_string(path).expect("readable source file"),
        _ => String::new(),
    };
    paths.map(text).collect()
}

#[test]
fn tests_cited_in_threat_model_exist() {
    let root = Path::new(crate::ROOT);
    let page = fs::read_to_string(root.join("src/manual/threats.md")).expect("readable threats.md");
    let code = code(&root.join("src")) + &code(&root.join("tests")) + &code(&root.join("crates"));
    let is_test_name = |name: &&str| {
        name.matches('_').count() >= 3
            && name
                .chars()
                .all(|c| matches!(c, 'a'..='z' | '0'..='9' | '_'))
    };
    let cited: Vec<&str> = page.split(['`', ':']).filter(is_test_name).collect();
    let missing: Vec<&&str> = cited
        .iter()
        .filter(|name| !code.contains(&format!("fn {name}(")))
        .collect();
    assert!(
        cited.len() > 30 && missing.is_empty(),
        "{} tests are cited, and these are missing: {missing:?}",
        cited.len()
    );
}
