//! Checks that the tests which the manual cites exist, and that `cargo test` runs them.

use interbot_testkit::citations;

const SOURCE_DIRS: &[&str] = &["../src", "../tests", "../crates"];

#[test]
fn tests_cited_in_threat_model_exist() {
    citations::check("../src/manual/threats.md", SOURCE_DIRS);
}

#[test]
fn tests_cited_in_conformance_table_exist() {
    citations::check("../src/manual/conformance.md", SOURCE_DIRS);
}
