//! The `interbot` program, which runs and administers one bot.
//!
//! `create`, `join` and `run` start the bot ([`run`]), which serves JSON-RPC on a control socket in
//! its data directory ([`interbot_host::control`], [`run::rpc`]). Nearly all other subcommands
//! are clients of that socket: [`verbs`], [`transfer`], [`doctor`] and the dashboard. [`cli`] lists
//! and dispatches them.
//!
//! Every failure is an [`interbot::api::Error`], whose kind determines the exit status ([`error`]).
//!
//! The *ledger* is the chain of blocks in which a community records its members and decisions. A
//! bot with a fixed member list has none. A *recovery* replaces the voters without a vote, and
//! starts a new *branch* of the ledger. Members on different branches exchange no data. A
//! *checkpoint* identifies a block, and with it the whole history up to there.
//!
//! A bot is *outdated* if its community uses a protocol version that it does not implement. It is
//! *paused* while it waits for other members before it signs something irreversible, as after a
//! restore or a change of its clock.

mod backup;
mod cli;
mod config;
#[cfg(feature = "dashboard")]
mod dashboard;
mod demo;
mod diagnostics;
mod doctor;
mod error;
mod files;
mod finding;
mod http;
mod interrupt;
mod keys;
mod kind;
mod log_queue;
mod output;
mod permissions;
mod rules;
mod run;
mod session;
mod systemd;
mod transfer;
mod verbs;

use std::process::ExitCode;

use tokio::runtime::Builder;

use crate::cli::Cli;
use crate::error::{Context, Result};

fn main() -> ExitCode {
    let cli = Cli::from_arguments();
    let output = cli.output();

    diagnostics::start();
    let result = execute(cli);
    diagnostics::flush();

    let status = match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            output.error(&error);
            ExitCode::from(error::exit_status(error.kind))
        }
    };
    interrupt::exit_if_interrupted();
    status
}

fn execute(cli: Cli) -> Result<()> {
    // With `--rpc`, the parent process waits for each response. One thread answers sooner, because
    // no request is handed over between threads.
    let mut builder = if cli.serves_parent() {
        Builder::new_current_thread()
    } else {
        Builder::new_multi_thread()
    };
    let runtime = builder
        .worker_threads(2)
        .enable_all()
        .build()
        .context("cannot start the runtime")?;

    let result = runtime.block_on(cli.execute());
    // A blocked read of standard input must not delay the exit.
    runtime.shutdown_background();
    result
}
