//! Live views of a running bot, in a terminal and in a web browser.
//!
//! Both are clients of the control socket. They show the same [`Snapshot`], which a [`Monitor`]
//! refreshes, and perform the same [`Action`]s.

mod action;
mod monitor;
mod screen;
mod snapshot;
mod terminal;
mod web;

use self::action::{Action, Change, Outcome};
use self::monitor::Monitor;
use self::snapshot::Snapshot;
pub(crate) use self::terminal::terminal;
pub(crate) use self::web::{WebArgs, web};
