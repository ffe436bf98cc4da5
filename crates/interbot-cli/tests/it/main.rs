//! End-to-end tests of the `interbot` program, as real processes on loopback sockets.
