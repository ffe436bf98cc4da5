//! Tests that the protocol manual matches the implementation: its CDDL schema, its annotated wire
//! trace, its worked examples, its conformance levels, and the test names that it cites.

mod cddl;
mod cited;
mod examples;
mod levels;
mod trace;
