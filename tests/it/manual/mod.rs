//! Checks the manual against the implementation: the CDDL, the annotated trace and the cited tests.

mod cddl;
mod cited;
mod trace;
