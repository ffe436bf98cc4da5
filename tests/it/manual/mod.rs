//! The manual is true: its CDDL goes with the vectors, its trace of a link is what links do, and the tests that it cites exist.

mod cddl;
mod cited;
mod trace;
