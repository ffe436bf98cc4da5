//! The threat model names a test for each defence.

use std::fs;
use std::path::Path;

/// All Rust code below a folder.
fn code(directory: &Path) -> String {
    let paths = fs::read_dir(directory)
        .expect("a folder")
        .map(|entry| entry.expect("an entry").path());
    let text = |path: std::path::PathBuf| match path.extension() {
        None if path.is_dir() => code(&path),
        Some(end) if end == "rs" => fs::read_to_string(path).expect("a text"),
        _ => String::new(),
    };
    paths.map(text).collect()
}

#[test]
fn tests_cited_in_threat_model_exist() {
    let root = Path::new(crate::ROOT);
    let page = fs::read_to_string(root.join("src/manual/threats.md")).expect("it is there");
    let code = code(&root.join("src")) + &code(&root.join("tests")) + &code(&root.join("crates"));
    let is_sentence = |name: &&str| {
        name.matches('_').count() >= 3
            && name
                .chars()
                .all(|it| matches!(it, 'a'..='z' | '0'..='9' | '_'))
    };
    let cited: Vec<&str> = page.split(['`', ':']).filter(is_sentence).collect();
    let missing: Vec<&&str> = cited
        .iter()
        .filter(|name| !code.contains(&format!("fn {name}(")))
        .collect();
    assert!(
        cited.len() > 30 && missing.is_empty(),
        "of {}: {missing:?}",
        cited.len()
    );
}
