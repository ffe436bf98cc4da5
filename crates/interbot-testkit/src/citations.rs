//! Checks that the tests which a Markdown page cites exist, and that `cargo test` runs them.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Asserts that each test cited in `page` is a function in a Rust file below one of `source_dirs`.
///
/// A citation is a `snake_case` name of at least three words in backticks, in the last column of a
/// table. Relative paths start at the root of the package under test.
///
/// # Panics
///
/// Panics if the page cites no test, or one that does not exist or is ignored, even conditionally.
/// Only a test that needs root, whose name starts with `privileged_`, may be ignored.
pub fn check(page: impl AsRef<Path>, source_dirs: &[&str]) {
    let page = page.as_ref();
    let text = fs::read_to_string(page).expect("the page is readable");
    let mut functions = Functions::default();
    for directory in source_dirs {
        functions.add_directory(Path::new(directory));
    }

    let cited = cited_tests(&text);
    assert!(!cited.is_empty(), "{} cites no test", page.display());
    let missing: Vec<_> = cited
        .iter()
        .filter(|name| !functions.all.contains(**name))
        .collect();
    assert!(
        missing.is_empty(),
        "{} cites tests that do not exist: {missing:?}",
        page.display()
    );
    let ignored: Vec<_> = cited
        .iter()
        .filter(|name| functions.ignored.contains(**name) && !name.starts_with("privileged_"))
        .collect();
    assert!(
        ignored.is_empty(),
        "{} cites tests that are ignored: {ignored:?}",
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

/// The names of the functions in some Rust files.
#[derive(Default)]
struct Functions {
    all: BTreeSet<String>,
    /// Those that have an `ignore` attribute, also within `cfg_attr`.
    ignored: BTreeSet<String>,
}

impl Functions {
    fn add_directory(&mut self, directory: &Path) {
        for entry in fs::read_dir(directory).expect("the source directory is readable") {
            let path = entry.expect("the directory entry is readable").path();
            if path.is_dir() {
                self.add_directory(&path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                self.add_source(&fs::read_to_string(path).expect("the source file is UTF-8"));
            }
        }
    }

    /// Expects an empty line between two functions.
    fn add_source(&mut self, code: &str) {
        for (start, keyword) in code.match_indices("fn ") {
            let Some((name, _)) = code[start + keyword.len()..].split_once('(') else {
                continue;
            };
            let is_ignored = code[..start]
                .rsplit('\n')
                .skip(1)
                .take_while(|line| !line.is_empty())
                .map(str::trim_start)
                .any(|line| {
                    line.starts_with("#[ignore")
                        || line.starts_with("ignore")
                        || (line.starts_with("#[cfg_attr(") && line.contains(" ignore"))
                });
            if is_ignored {
                self.ignored.insert(name.into());
            }
            self.all.insert(name.into());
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

    #[test]
    fn ignore_attribute_is_recognised_in_every_form() {
        let sources = [
            "#[ignore]\n#[test]\nfn always() {}",
            "#[cfg_attr(windows, ignore = \"locks\")]\nasync fn conditionally() {}",
            "#[cfg_attr(\n    windows,\n    ignore = \"locks\"\n)]\nfn wrapped() {}",
            "/// Peers ignore this.\n#[test]\nfn runs() {}",
        ];
        let mut functions = Functions::default();
        functions.add_source(&sources.join("\n\n"));
        assert_eq!(
            Vec::from_iter(functions.ignored),
            ["always", "conditionally", "wrapped"]
        );
        assert!(functions.all.contains("runs"));
    }
}
