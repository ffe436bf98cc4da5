//! Checks that the tests which a Markdown page cites exist.

use std::fs;
use std::path::Path;

/// Asserts that each test cited in `page` is a function in a Rust file below one of `source_dirs`.
///
/// A citation is a `snake_case` name of at least three words in backticks, in the last column of a
/// table. Relative paths start at the root of the package under test.
///
/// # Panics
///
/// Panics if a cited test does not exist, or if the page cites none.
pub fn check(page: impl AsRef<Path>, source_dirs: &[&str]) {
    let page = page.as_ref();
    let text = fs::read_to_string(page).expect("the page is readable");
    let mut code = String::new();
    for directory in source_dirs {
        append_rust_sources(Path::new(directory), &mut code);
    }

    let cited = cited_tests(&text);
    assert!(!cited.is_empty(), "{} cites no test", page.display());
    let missing: Vec<_> = cited
        .into_iter()
        .filter(|name| !code.contains(&format!("fn {name}(")))
        .collect();
    assert!(
        missing.is_empty(),
        "{} cites tests that do not exist: {missing:?}",
        page.display()
    );
}

fn cited_tests(page: &str) -> Vec<&str> {
    let is_test_name = |name: &&str| {
        name.matches('_').count() >= 2
            && name
                .chars()
                .all(|c| matches!(c, 'a'..='z' | '0'..='9' | '_'))
    };
    page.lines()
        .filter_map(|line| line.trim().strip_suffix('|')?.rsplit('|').next())
        .flat_map(|cell| cell.split('`').skip(1).step_by(2))
        .filter_map(|path| path.rsplit("::").next())
        .filter(is_test_name)
        .collect()
}

fn append_rust_sources(directory: &Path, code: &mut String) {
    for entry in fs::read_dir(directory).expect("the source directory is readable") {
        let path = entry.expect("the directory entry is readable").path();
        if path.is_dir() {
            append_rust_sources(&path, code);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            *code += &fs::read_to_string(path).expect("the source file is UTF-8");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cited_test_names_are_read_from_last_markdown_table_column() {
        let page = "`not_in_table`\n| `not_last_column` | `a_b_c`, `link::d_e_f`, `too_short` |";
        assert_eq!(cited_tests(page), ["a_b_c", "d_e_f"]);
    }
}
