//! Makes the commands in messages work as they are printed.
//!
//! A message says `interbot run`, because its author, often the library, does not know which
//! options select the bot. [`complete_commands`] adds them. [`Output`](super::Output) does that for
//! all errors, warnings and notes. A result can contain users' text, which must stay as it is, so
//! there it is done for each message that is a part of it.
//!
//! A message puts a command for another bot between double backticks, which Markdown also reads as
//! code. Such a command gets no options, and is printed with single backticks like any other. A
//! message must therefore be completed only once.

use std::path::Path;
use std::sync::OnceLock;

use super::is_unsafe;

/// The options that select this process's bot, each after a space.
static OPTIONS: OnceLock<String> = OnceLock::new();

/// Records the values of `--data-dir` and `--config`. They may be from environment variables, which
/// another terminal lacks.
pub(crate) fn select_bot(data_dir: Option<&Path>, config: Option<&Path>) {
    let data_dir = data_dir.map(|dir| format!(" -d {}", shell_path(dir)));
    let config = config.map(|file| format!(" --config {}", shell_path(file)));
    OPTIONS.get_or_init(|| data_dir.into_iter().chain(config).collect());
}

/// Returns what must follow a command for it to reach this process's bot.
pub(crate) fn bot_options() -> &'static str {
    OPTIONS.get().map_or("", String::as_str)
}

/// Adds the [`bot_options`] to each command for this bot that `message` has between backticks.
pub(crate) fn complete_commands(message: &str) -> String {
    add_options(message, bot_options())
}

fn add_options(message: &str, options: &str) -> String {
    let mut completed = String::new();
    let mut copied = 0;
    for (start, _) in message.match_indices("`interbot ") {
        let (before, rest) = message.split_at(start);
        let Some((command, after)) = rest[1..].split_once('`') else {
            break;
        };
        if start < copied || ends_in_quotation(before) {
            continue;
        }

        let text = &message[copied..start];
        copied = message.len() - after.len();
        if let Some(text) = text.strip_suffix('`')
            && after.starts_with('`')
        {
            completed.extend([text, "`", command, "`"]);
            copied += 1;
        } else {
            // `help` takes no options, and some messages are written with them.
            let needs_options =
                !command.starts_with("interbot help") && !command.ends_with(options);
            let options = if needs_options { options } else { "" };
            completed.extend([text, "`", command, options, "`"]);
        }
    }
    completed + &message[copied..]
}

/// Returns `true` if `text` ends inside double quotes, in which messages cite names and reasons.
fn ends_in_quotation(text: &str) -> bool {
    let unescaped = text.replace(r"\\", "").replace(r#"\""#, "");
    unescaped.matches('"').count() % 2 == 1
}

/// Quotes `text` as one word for a POSIX shell.
///
/// Returns `placeholder` if the word would not survive being displayed and copied: unsafe
/// characters are shown as escapes, and a backtick ends the command in a message.
pub(crate) fn shell_word(text: &str, placeholder: &str) -> String {
    let is_displayable = !text.contains(|character| character == '`' || is_unsafe(character));
    match shlex::try_quote(text) {
        Ok(word) if is_displayable => word.into(),
        _ => placeholder.into(),
    }
}

/// Returns `path` as a [`shell_word`] that works in any directory.
pub(crate) fn shell_path(path: &Path) -> String {
    let absolute = std::path::absolute(path).ok();
    match absolute.as_deref().and_then(Path::to_str) {
        Some(text) => shell_word(text, "PATH"),
        None => "PATH".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_for_this_bot_get_the_options() {
        let message = r#"Not "a\\": read `interbot doctor`, and run `interbot resume` or `x`."#;
        let expected =
            r#"Not "a\\": read `interbot doctor -d /a`, and run `interbot resume -d /a` or `x`."#;
        assert_eq!(add_options(message, " -d /a"), expected);

        for unchanged in [
            expected,
            r#"admit "``interbot leave``" as a voter"#,
            "see `interbot help import`",
            r#"admit "\" `interbot leave`" as a voter"#,
            "an unfinished `interbot leave",
        ] {
            assert_eq!(add_options(unchanged, " -d /a"), unchanged);
        }
    }

    #[test]
    fn only_the_mark_makes_a_command_one_for_another_bot() {
        let message = "remember to run `interbot stop` there, and send ``interbot join -``.";
        let expected = "remember to run `interbot stop -d /a` there, and send `interbot join -`.";
        assert_eq!(add_options(message, " -d /a"), expected);
    }

    #[test]
    fn word_that_cannot_be_copied_becomes_a_placeholder() {
        assert_eq!(shell_word("$(tea) pot", "NAME"), "'$(tea) pot'");
        assert_eq!(shell_word("tea`pot", "NAME"), "NAME");
        assert_eq!(shell_word("tea\npot", "NAME"), "NAME");
    }
}
