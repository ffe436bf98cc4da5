//! Tests of governance, the pure function that executes blocks (rules M-4 to M-23 and M-56).

mod blocks;
mod chain;
mod decisions;
mod proofs;
mod properties;
mod rules;
mod transactions;
