//! Reading invitations and fixed member lists.

use std::io::{self, IsTerminal};
use std::path::Path;

use interbot::api::NamedBot;
use interbot::{BotId, Invitation};

use crate::config::read_text;
use crate::error::{Context, Result, invalid};
use crate::output::Output;

/// Reads the invitation that `argument` denotes: the text itself, `@FILE`, or `-` for standard
/// input. White space is removed, because chats and terminals wrap long lines.
pub(crate) fn read_invitation(argument: &str, output: Output) -> Result<String> {
    let text = match argument.strip_prefix('@') {
        Some(file) => read_text(Path::new(file))?,
        None if argument == "-" => read_pasted_invitation(output)?,
        None => argument.into(),
    };
    let text: String = text.split_whitespace().collect();
    text.parse::<Invitation>().map_err(|error| {
        invalid(format_args!("invalid invitation: {error}"))
            .with_hint("copy the whole text that a member's `interbot invite` printed")
    })?;
    Ok(text)
}

/// Reads lines from standard input until they form an invitation, or one is empty.
fn read_pasted_invitation(output: Output) -> Result<String> {
    if io::stdin().is_terminal() {
        output.note("Paste the invitation, and press Enter. An empty line ends the input.");
    }
    let mut text = String::new();
    for line in io::stdin().lines() {
        let line = line.context("cannot read standard input")?;
        text += line.trim();
        if line.trim().is_empty() || text.parse::<Invitation>().is_ok() {
            break;
        }
    }
    Ok(text)
}

/// The contents of a file with a fixed member list.
#[derive(Debug, Default, PartialEq)]
pub(super) struct MemberList {
    pub(super) members: Vec<NamedBot>,
    pub(super) addresses: Vec<(BotId, String)>,
}

impl MemberList {
    /// Reads a file with one `ID[@HOST:PORT] [NAME]` per line, in which `#` starts a comment.
    pub(super) fn read(file: &Path) -> Result<Self> {
        let mut list = Self::default();
        for (line, number) in read_text(file)?.lines().zip(1..) {
            list.add(line)
                .map_err(|error| error.context(format_args!("{}:{number}", file.display())))?;
        }
        if list.members.is_empty() {
            return Err(invalid(format_args!("{} lists no members", file.display()))
                .with_hint("add a line with each bot's id, which `interbot keygen` prints"));
        }
        Ok(list)
    }

    fn add(&mut self, line: &str) -> Result<()> {
        let line = line.split('#').next().unwrap_or_default().trim();
        if line.is_empty() {
            return Ok(());
        }
        let (bot, name) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        let (id, address) = bot
            .split_once('@')
            .map_or((bot, None), |(id, rest)| (id, Some(rest)));
        let id: BotId = id.parse().map_err(invalid)?;
        if let Some(address) = address {
            interbot_host::check_address(address)?;
            self.addresses.push((id, address.into()));
        }
        self.members.push(NamedBot {
            id,
            name: name.trim().into(),
        });
        Ok(())
    }
}
