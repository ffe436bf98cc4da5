//! Files: the key and the list of members, which people edit, and decisions to be verified.

use std::fs::{DirBuilder, OpenOptions};
use std::io::{ErrorKind, IsTerminal, Write};
use std::path::{Path, PathBuf};

use interbot::crypto::RustCrypto;
use interbot::membership::{Checkpoint, ParseCodeError, Proof};
use interbot::{BotId, CommunityId, Identity, Invitation};
use interbot_host::{Hint, create_private, random_seed, voting};
use zeroize::Zeroizing;

use crate::{CliError, words};

/// What stands above a key, for whoever opens its file.
const HEADING: &str = "# SECRET: whoever holds this key is the bot. Never show it, and never copy it to a second bot.\n";

/// Makes a key for a person, and says what it is for.
pub(crate) fn keygen(file: &Path) -> Result<BotId, CliError> {
    let id = make_key(file, HEADING)?;
    eprintln!(
        "{} holds the secret key: keep it to this bot.",
        file.display()
    );
    eprintln!("The line below is the bot's id, for lists of members and for others to dial it.");
    Ok(id)
}

/// The key's file and the records' in a bot's folder, as the library's host has them; the folder
/// and the key are made where they are missing.
pub(crate) fn in_folder(folder: &Path) -> Result<(PathBuf, PathBuf), CliError> {
    let (key, records) = (folder.join("key"), folder.join("records"));
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(folder).map_err(|error| {
        CliError::System(format!(
            "{} cannot be made: {error}; name another folder",
            folder.display()
        ))
    })?;
    if !key.exists() {
        if records.exists() {
            let why = "is gone, and the records beside it are that bot's: put the key back, or move the folder away and begin anew";
            return Err(CliError::Input(format!("{} {why}", key.display())));
        }
        make_key(&key, "")?;
    }
    Ok((key, records))
}

/// Refuses a folder in which no bot has run: a mistyped name is not to make a new one.
pub(crate) fn check_begun(folder: &Path) -> Result<(), CliError> {
    if folder.join("records").exists() {
        return Ok(());
    }
    let advice = "name a bot's folder, or begin there with `interbot found` or `interbot join`";
    Err(CliError::Input(format!(
        "no bot has run in {}: {advice}",
        folder.display()
    )))
}

/// Draws a key and writes it to a new file that only its owner can read. A file that holds none, as
/// a full disk leaves it, is as good as new.
fn make_key(file: &Path, heading: &str) -> Result<BotId, CliError> {
    let (identity, shown) = (Identity::from_seed(random_seed()), file.display());
    let holds_none =
        || std::fs::read_to_string(file).is_ok_and(|text| lines(&text).next().is_none());
    let out = match create_private(file) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists && holds_none() => {
            keep_private(file);
            OpenOptions::new().write(true).truncate(true).open(file)
        }
        out => out,
    };
    let mut out = out.map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => CliError::Input(format!(
            "{shown} is there already: name another file, or show its id with `interbot id {shown}`"
        )),
        _ => CliError::Input(format!("{shown} cannot be written: {error}")),
    })?;
    let text = Zeroizing::new(format!("{heading}{}\n", identity.secret_text().as_str()));
    out.write_all(text.as_bytes())
        .and_then(|()| out.sync_all())
        .map_err(|error| {
            // Half a key is of no use to anybody.
            let _ = std::fs::remove_file(file);
            CliError::System(format!(
                "{shown} cannot be written: {error}; there is no key: make room and try again"
            ))
        })?;
    Ok(identity.id())
}

/// Reads a key file.
pub(crate) fn read_key(file: &Path) -> Result<Identity, CliError> {
    let text = Zeroizing::new(read(file, "make one with `interbot keygen FILE`")?);
    if text.trim_start().starts_with("-----BEGIN") {
        let identity = Identity::from_pem(&text)
            .map_err(|error| CliError::Input(format!("{}: {error}", file.display())))?;
        keep_private(file);
        return Ok(identity);
    }
    let mut keys = lines(&text);
    let Some((number, key)) = keys.next() else {
        return Err(CliError::Input(format!(
            "{0} holds no key: make one with `interbot keygen {0}`",
            file.display()
        )));
    };
    if let Some((number, _)) = keys.next() {
        return Err(CliError::Input(format!(
            "{}:{number}: a key file holds one key: give each its own",
            file.display()
        )));
    }
    let identity = Identity::from_secret_text(key);
    let identity = identity.map_err(|error| {
        CliError::Input(format!(
            "{}:{number}: {}",
            file.display(),
            error.with_hint()
        ))
    })?;
    keep_private(file);
    Ok(identity)
}

/// Reads an invitation as it is, from the first line of stdin for `-`, or from the file behind an
/// `@`.
pub(crate) fn read_invitation(text: &str) -> Result<Invitation, String> {
    let line = match text.strip_prefix('@') {
        Some(file) => std::fs::read_to_string(file)
            .map_err(|error| format!("{file} cannot be read: {error}"))?,
        None if text == "-" => {
            let stdin = std::io::stdin();
            if stdin.is_terminal() {
                eprintln!("Paste the invitation, and press Enter:");
            }
            let mut line = String::new();
            loop {
                let mut more = String::new();
                let length = stdin
                    .read_line(&mut more)
                    .map_err(|error| format!("stdin cannot be read: {error}"))?;
                if more.trim_start().starts_with("ibot1") {
                    // The whole line again.
                    line.clear();
                }
                line += &more;
                // Chats wrap long lines; an empty one ends it.
                let is_done = length <= 1 || !stdin.is_terminal();
                if is_done
                    || !matches!(
                        line.trim().parse::<Invitation>(),
                        Err(ParseCodeError::InvalidChecksum)
                    )
                {
                    break line;
                }
                eprintln!(
                    "That was cut off or mistyped: paste the rest or the whole line again, or press Enter to give up:"
                );
            }
        }
        None => text.to_string(),
    };
    // Whoever copies the whole event means what is in it.
    let line = line
        .split('"')
        .find(|part| part.starts_with("ibot1"))
        .unwrap_or(&line);
    line.trim().parse().map_err(|error| format!("{error}"))
}

/// Reads a list of members.
pub(crate) fn read_members(file: &Path) -> Result<Vec<BotId>, CliError> {
    let text = read(
        file,
        "write one id a line, as `interbot keygen` and `interbot id` print them",
    )?;
    let members: Result<Vec<BotId>, CliError> = lines(&text)
        .map(|(number, line)| {
            line.parse::<BotId>().map_err(|error| {
                CliError::Input(format!(
                    "{}:{number}: {}",
                    file.display(),
                    error.with_hint()
                ))
            })
        })
        .collect();
    match members {
        Ok(members) if members.is_empty() => Err(CliError::Input(format!(
            "{} names no bot: write one id a line",
            file.display()
        ))),
        members => members,
    }
}

/// Verifies a proof file, and returns the decision with its author and votes.
pub(crate) fn verify(
    file: &Path,
    community: &str,
    checkpoint: Option<Checkpoint>,
) -> Result<String, CliError> {
    let id = words::unhex(community)
        .and_then(|bytes| bytes.try_into().ok())
        .map(CommunityId::from_bytes)
        .ok_or_else(|| CliError::Input("--community must have 64 hexadecimal digits".into()))?;
    let bytes = std::fs::read(file)
        .map_err(|error| CliError::Input(format!("{} cannot be read: {error}", file.display())))?;
    let proof = Proof::verify(&bytes, id, checkpoint, &RustCrypto).map_err(|error| {
        CliError::Input(format!("{} is not a valid proof: {error}", file.display()))
    })?;
    Ok(words::visible(
        &voting::explain(proof.ledger().state(), proof.decision()).join("\n"),
    ))
}

fn read(file: &Path, advice: &str) -> Result<String, CliError> {
    let cannot = |error: std::io::Error| {
        // A new one is of no use where there is one that only cannot be opened.
        let advice = if error.kind() == ErrorKind::NotFound {
            advice
        } else {
            "see who may read it"
        };
        CliError::Input(format!(
            "{} cannot be read: {error}; {advice}",
            file.display()
        ))
    };
    std::fs::read_to_string(file).map_err(cannot)
}

/// What is left of each line without comments and blanks, with the line's number. Some editors put
/// a byte order mark first.
fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let bare = text
        .trim_start_matches('\u{feff}')
        .lines()
        .map(|line| line.split_once('#').map_or(line, |(line, _)| line).trim());
    bare.enumerate()
        .map(|(at, line)| (at + 1, line))
        .filter(|(_, line)| !line.is_empty())
}

/// Takes from other users the right to read a file with secrets, and says that they had it.
#[cfg(unix)]
pub(crate) fn keep_private(file: &Path) {
    use std::os::unix::fs::PermissionsExt;
    let mode = std::fs::metadata(file).map_or(0, |facts| facts.permissions().mode());
    if mode & 0o077 == 0 {
        return;
    }
    let (shown, mode) = (file.display(), mode & 0o777);
    match std::fs::set_permissions(file, PermissionsExt::from_mode(0o600)) {
        Ok(()) => eprintln!(
            "warning: other users could open {shown}, mode {mode:03o}; from now on only its owner can"
        ),
        Err(error) => {
            eprintln!(
                "warning: other users can open {shown}, mode {mode:03o}: run `chmod 600 {shown}` as its owner ({error})"
            );
        }
    }
}

#[cfg(not(unix))]
pub(crate) fn keep_private(_: &Path) {}
