//! The command line: global options, the list of subcommands, and the generated documentation.

use std::fmt::Write;
use std::path::PathBuf;

use clap::{Command, CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::config::{Config, ConfigArgs};
use crate::error::{Context, EXIT_STATUS_HELP, Result};
use crate::files::named_path;
use crate::output::{HEADING, Output, select_bot};
use crate::session::Session;
use crate::verbs::{DataVerb, MembershipVerb, MessagingVerb, StatusVerb};
use crate::{backup, demo, doctor, keys, run, systemd};

const ABOUT: &str = "Runs and administers a bot in a community of chat bots";

const GETTING_STARTED: &str = "\
Start a bot with `interbot create` or `interbot join`, and leave it running. The other commands find
it through its data directory. Set RUST_LOG=debug for diagnostics on standard error.";

#[derive(Parser)]
#[command(name = "interbot", bin_name = "interbot", version, about = ABOUT)]
pub(crate) struct Cli {
    #[command(subcommand)]
    verb: Verb,
    #[command(flatten)]
    config: ConfigArgs,
    /// Print results as JSON, one document per line
    #[arg(long, global = true, help_heading = "Global options")]
    json: bool,
}

#[derive(Subcommand)]
enum Verb {
    #[command(flatten)]
    Start(Box<run::StartVerb>),
    #[command(flatten)]
    Status(StatusVerb),
    #[command(flatten)]
    Membership(MembershipVerb),
    #[command(flatten)]
    Data(DataVerb),
    #[command(flatten)]
    Messaging(MessagingVerb),
    #[command(flatten)]
    Tool(ToolVerb),
}

#[derive(Subcommand)]
enum ToolVerb {
    /// Show the protocol at work, with four temporary bots
    Demo(demo::DemoArgs),
    /// Check permissions, reachability, clock, quorum and data
    Doctor,
    /// Write the bot's key, state and configuration to one file
    ///
    /// The bot may be running. The file is not encrypted, and only its owner can read it.
    Backup {
        /// The file, which must not exist
        #[arg(value_parser = named_path())]
        file: PathBuf,
    },
    /// Restore a bot from a backup into the data directory
    Restore(backup::RestoreArgs),
    /// Serve a live dashboard to a web browser
    #[cfg(feature = "dashboard")]
    Web(crate::dashboard::WebArgs),
    /// Create the bot's key without starting it, and print its id
    Keygen,
    /// Print the bot's id, which is its public key
    Id,
    /// Verify the proof of a decision, offline
    Verify(crate::verbs::VerifyArgs),
    /// Print a hardened systemd unit that runs the bot
    SystemdUnit(systemd::UnitArgs),
    /// Print a completion script for a shell
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Print the man page, or write the pages of all commands
    Man {
        /// Write interbot.1 and a page for each command to this directory
        #[arg(value_parser = named_path())]
        directory: Option<PathBuf>,
    },
}

impl Cli {
    /// Parses the arguments of the process. Exits after `--help`, `--version` or a mistake.
    pub(crate) fn from_arguments() -> Self {
        let command = ignore_empty_variables(command());
        let matches = command.help_template(grouped_help()).get_matches();
        let path = |id: &str| matches.get_one::<PathBuf>(id).map(PathBuf::as_path);
        select_bot(path("data_dir"), path("config"));
        Self::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
    }

    pub(crate) fn output(&self) -> Output {
        Output::new(self.json)
    }

    /// Returns `true` if the command runs a bot with `--rpc`.
    pub(crate) fn serves_parent(&self) -> bool {
        matches!(&self.verb, Verb::Start(verb) if verb.is_rpc())
    }

    pub(crate) async fn execute(self) -> Result<()> {
        let output = self.output();
        let needs_settings = matches!(
            self.verb,
            Verb::Start(_) | Verb::Tool(ToolVerb::SystemdUnit(_))
        );

        // Both are lazy, because some subcommands need no running bot, and some no configuration.
        let config = || {
            if needs_settings {
                Config::load(&self.config)
            } else {
                Config::load_leniently(&self.config, output)
            }
        };
        let session = async || Session::connect(&config()?.data_dir, output).await;

        match self.verb {
            // This gets the configuration as a `Result`, because with `--rpc` it must report an
            // error in it to the parent process.
            Verb::Start(verb) => verb.execute(config(), output).await,
            // This connects by itself, because `ready` waits for a bot that has not started yet.
            Verb::Status(verb) => verb.execute(&config()?.data_dir, output).await,
            Verb::Membership(verb) => verb.execute(&session().await?).await,
            Verb::Data(verb) => verb.execute(&session().await?).await,
            Verb::Messaging(verb) => verb.execute(&session().await?).await,
            Verb::Tool(verb) => verb.execute(config, output).await,
        }
    }
}

impl ToolVerb {
    async fn execute(self, config: impl Fn() -> Result<Config>, output: Output) -> Result<()> {
        match self {
            Self::Demo(args) => demo::run(&args, output).await,
            Self::Doctor => doctor::run(&config()?.data_dir, output).await,
            Self::Backup { file } => backup::back_up(&config()?, &file, output).await,
            Self::Restore(args) => backup::restore(&config()?.data_dir, &args, output),
            #[cfg(feature = "dashboard")]
            Self::Web(args) => crate::dashboard::web(&config()?.data_dir, &args, output).await,
            Self::Keygen => keys::generate(&config()?.data_dir, output),
            Self::Id => keys::print_id(&config()?.data_dir, output),
            Self::Verify(args) => args.execute(output),
            Self::SystemdUnit(args) => systemd::print_unit(&config()?, &args, output),
            Self::Completions { shell } => {
                let mut script = Vec::new();
                clap_complete::generate(shell, &mut command(), "interbot", &mut script);
                output.raw(&script)
            }
            Self::Man {
                directory: Some(directory),
            } => std::fs::create_dir_all(&directory)
                .and_then(|()| clap_mangen::generate_to(command(), &directory))
                .context(format_args!("cannot write to {}", directory.display())),
            Self::Man { directory: None } => {
                let mut page = Vec::new();
                clap_mangen::Man::new(command())
                    .render(&mut page)
                    .context("cannot render the man page")?;
                output.raw(&page)
            }
        }
    }
}

fn command() -> Command {
    Cli::command()
        .after_help(GETTING_STARTED)
        .after_long_help(format!("{GETTING_STARTED}\n\n{EXIT_STATUS_HELP}"))
}

/// Treats an empty environment variable as unset, because Compose files and service units produce
/// one for a setting that was left out.
///
/// An empty proxy remains an error, so that a mistake does not make the bot dial directly.
fn ignore_empty_variables(command: Command) -> Command {
    command
        .mut_args(|arg| {
            let value = arg.get_env().and_then(std::env::var_os);
            if value.is_some_and(|value| value.is_empty()) && arg.get_id() != "proxy" {
                arg.env(None)
            } else {
                arg
            }
        })
        .mut_subcommands(ignore_empty_variables)
}

/// Returns a template for the top-level help that lists the subcommands by topic, which clap cannot
/// do itself.
fn grouped_help() -> String {
    type AddVerbs = fn(Command) -> Command;
    let groups: [(&str, AddVerbs); 6] = [
        ("Start the bot", run::StartVerb::augment_subcommands),
        ("Inspect and control it", StatusVerb::augment_subcommands),
        ("Members and voting", MembershipVerb::augment_subcommands),
        ("Shared data", DataVerb::augment_subcommands),
        ("Messages and commands", MessagingVerb::augment_subcommands),
        ("Tools", ToolVerb::augment_subcommands),
    ];

    let mut template = String::from("{about}\n\n{usage-heading} {usage}\n");
    for (heading, add_verbs) in groups {
        let _ = writeln!(template, "\n{HEADING}{heading}:{HEADING:#}");
        for verb in add_verbs(Command::new("")).get_subcommands() {
            let about = verb.get_about().unwrap_or_default();
            let _ = writeln!(template, "  {:<14}{about}", verb.get_name());
        }
    }
    template + &format!("\n{HEADING}Options:{HEADING:#}\n{{options}}{{after-help}}")
}

#[cfg(test)]
mod tests {
    #[test]
    fn command_definition_is_consistent() {
        super::command().debug_assert();
    }

    /// Checks the subcommand and the long options of each `interbot ...` in a code span or block.
    #[test]
    fn documented_commands_exist() {
        let mut root = super::command();
        root.build();
        let mut checked = 0;
        for file in [
            "README.md",
            "../../README.md",
            "../../src/manual/owners.md",
            "../../src/manual/deployment.md",
            "../../src/manual/limits.md",
        ] {
            let text = std::fs::read_to_string(file).unwrap();
            // Odd parts are code, in which only a block has meaningful line breaks.
            let code = text.split('`').skip(1).step_by(2);
            let code = code.map(|code| {
                if code.ends_with('\n') {
                    code.into()
                } else {
                    code.replace('\n', " ")
                }
            });
            for line in code.collect::<Vec<String>>().join("\n").lines() {
                let Some(rest) = line
                    .strip_prefix("interbot ")
                    .filter(|rest| !rest.starts_with('='))
                else {
                    continue;
                };
                let mut command = &root;
                for word in
                    rest.split_whitespace()
                        .skip(if rest.starts_with("-d ") { 2 } else { 0 })
                {
                    if let Some(option) = word.strip_prefix("--") {
                        let exists = command
                            .get_arguments()
                            .any(|arg| arg.get_long() == Some(option));
                        assert!(exists, "{file}: {line}");
                    } else if command.has_subcommands() {
                        command = command
                            .find_subcommand(word)
                            .unwrap_or_else(|| panic!("{file}: {line}"));
                    }
                }
                checked += 1;
            }
        }
        assert!(checked > 40, "{checked}");
    }
}
