//! Error helpers, and the exit status of each kind of error.

use std::fmt::Display;
use std::io;

use interbot::api::{Error, ErrorKind};
use interbot_host::control::excerpt;

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// The meanings of the results of [`exit_status`], for `--help` and the man page.
pub(crate) const EXIT_STATUS_HELP: &str = "\
Exit status:
  0  success
  1  a failure that is not listed below
  2  invalid arguments, configuration or input
  3  the bot is not running
  4  the key, member, proposal, command or file does not exist
  5  not permitted
  6  not possible at present; try again later
 75  with --rpc: a migration has stopped the bot; start it again";

pub(crate) fn exit_status(kind: ErrorKind) -> u8 {
    use ErrorKind::*;
    match kind {
        InvalidArgument | TooLarge | Ambiguous | NoCommunity | WrongCommunity => 2,
        Stopped => 3,
        NotFound | UnknownCommand => 4,
        PermissionDenied | NotAMember => 5,
        NoQuorum | Busy | Unavailable | Timeout => 6,
        _ => 1,
    }
}

/// Returns an error for a mistake in the arguments, the configuration or an input file. A parser's
/// message can quote the whole input, and is shortened.
pub(crate) fn invalid(message: impl Display) -> Error {
    Error::new(ErrorKind::InvalidArgument, excerpt(&message.to_string()))
}

/// Converts I/O errors.
pub(crate) trait Context<T> {
    /// Prefixes an error with the operation that failed, such as `cannot read FILE`.
    fn context(self, operation: impl Display) -> Result<T>;
}

impl<T> Context<T> for io::Result<T> {
    fn context(self, operation: impl Display) -> Result<T> {
        self.map_err(|cause| {
            let kind = match cause.kind() {
                io::ErrorKind::NotFound => ErrorKind::NotFound,
                io::ErrorKind::PermissionDenied => ErrorKind::PermissionDenied,
                io::ErrorKind::AddrInUse => ErrorKind::InUse,
                io::ErrorKind::InvalidData => ErrorKind::InvalidArgument,
                _ => ErrorKind::Io,
            };
            Error::new(kind, cause).context(operation)
        })
    }
}
