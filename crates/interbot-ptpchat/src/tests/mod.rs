//! Unit tests, with single nodes and with simulated networks.

mod admission;
mod attachments;
mod channels;
mod chat;
mod fields;
mod first_dialect;
mod hostile;
mod limits;
mod net;
mod recovery;
mod reference_server;
mod vectors;

#[test]
fn conformance_table_cites_existing_tests() {
    interbot_testkit::citations::check("CONFORMANCE.md", &["src", "tests"]);
}
