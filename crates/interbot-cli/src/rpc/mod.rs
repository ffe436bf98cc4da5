//! JSON-RPC 2.0 on standard I/O and on the control socket, with one message per line.
//!
//! The methods are those of [`interbot::api`], plus the ones that [`methods`] adds. `RPC.md`
//! describes the protocol for its users. [`serve`] is the server, and [`Client`] is the client with
//! which the program's other verbs reach a running bot.

mod chat;
mod client;
mod connection;
mod framing;
mod message;
mod methods;
mod openrpc;
mod requests;
mod server;
mod socket;
mod stdio;

pub(crate) use client::Client;
pub(crate) use server::{report_start_failure, serve};
pub(crate) use socket::{ControlSocket, socket_path};
