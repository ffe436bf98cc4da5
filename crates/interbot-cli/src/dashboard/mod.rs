//! A live view of a running bot, in a web browser.
//!
//! The server is a client of the control socket. It shows a [`Snapshot`], which a [`Monitor`]
//! refreshes, and performs the owner's [`Action`]s.

mod action;
mod browse;
mod monitor;
mod snapshot;
mod web;

use self::action::{Action, Outcome};
use self::monitor::Monitor;
use self::snapshot::Snapshot;
pub(crate) use self::web::{WebArgs, web};
