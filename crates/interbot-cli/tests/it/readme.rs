//! Runs the snippets in the documentation.
//!
//! The READMEs' Rust snippets are compiled from `examples/hello_bot.rs` and `snippets/`, and a test
//! checks that they are equal. The Python package's tests run the Python snippet.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process_group};

use crate::support::{PROGRAM, Process, ROOT, TestBot, isolated, stdout};

/// Includes a snippet with a `main` function, which [`run_snippet`] calls in a child process.
macro_rules! program {
    ($name:ident, $file:literal) => {
        mod $name {
            include!($file);

            #[test]
            #[ignore = "other tests run this in a temporary directory"]
            fn run() {
                if std::env::var_os("SNIPPET").is_some() {
                    main().unwrap();
                }
            }
        }
    };
}

program!(bot, "../../../../examples/hello_bot.rs");
program!(handshake, "snippets/handshake.rs");
include!("snippets/simulator.rs");

fn run_snippet(name: &str, dir: &Path) -> Command {
    let mut command = isolated(std::env::current_exe().unwrap(), dir);
    command.args([
        &format!("readme::{name}::run"),
        "--exact",
        "--ignored",
        "--nocapture",
    ]);
    command.env("SNIPPET", "1");
    command
}

/// Returns the code blocks in `language` of a Markdown file in the repository.
fn code_blocks(file: &str, language: &str) -> Vec<String> {
    let text = fs::read_to_string(Path::new(ROOT).join(file)).unwrap();
    let opening = format!("```{language}\n");
    text.split(&opening)
        .skip(1)
        .map(|rest| rest.split("```").next().unwrap().into())
        .collect()
}

/// A shell script that has ended, and whose background processes run until the value is dropped.
struct Script(Process);

impl Script {
    /// Runs the one `sh` block of `file` that contains `marker`, with a free port in place of 7700.
    fn run(file: &str, marker: &str, dir: &Path) -> Self {
        let mut blocks = code_blocks(file, "sh");
        blocks.retain(|block| block.contains(marker));
        let [block] = &blocks[..] else {
            panic!("{file}: {blocks:?}")
        };
        let address = std::net::TcpListener::bind("127.0.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap();
        let block = block.replace("127.0.0.1:7700", &address.to_string());
        let programs = Path::new(PROGRAM).parent().unwrap().display();
        let mut command = isolated("sh", dir);
        command
            .args(["-ec", &format!("PATH='{programs}':$PATH\n{block}")])
            .process_group(0);
        let mut script = Self(Process::spawn(&mut command));
        assert_eq!(script.0.wait(), Some(0), "{}", script.0.stderr());
        script
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.0.child), Signal::KILL);
    }
}

#[test]
fn readme_quotes_the_compiled_snippets() {
    let hello_bot = include_str!("../../../../examples/hello_bot.rs");
    let (_introduction, hello_bot) = hello_bot.split_once("\n\n").unwrap();
    let quoted = code_blocks("crates/interbot-host/README.md", "rust");
    assert_eq!(quoted, [hello_bot]);
    let compiled = [
        include_str!("snippets/handshake.rs"),
        include_str!("snippets/simulator.rs"),
    ];
    assert_eq!(code_blocks("README.md", "rust"), compiled);
}

#[test]
fn quick_starts_form_one_community() {
    let home = TestBot::new();
    let dir = home.path("");
    let script = Script::run("crates/interbot-cli/README.md", "-d ann create", &dir);
    assert!(
        script.0.stdout().starts_with("hot\nNAME"),
        "{}",
        script.0.stdout()
    );
    let invitation = home.run("-d ann invite");

    let printed = stdout(run_snippet("bot", &dir).env("INVITATION", invitation));
    assert!(
        printed.contains("tea: Some(\"hot\")\nkarma: 1\n"),
        "{printed}"
    );
}

#[test]
fn handshake_snippet_opens_its_link() {
    let printed = stdout(&mut run_snippet("handshake", &TestBot::new().path("")));
    assert!(printed.contains("Ann sent "), "{printed}");
}

#[test]
fn fixed_member_walkthrough_shares_a_value() {
    let home = TestBot::new();
    let script = Script::run("crates/interbot-cli/README.md", "keygen", &home.path(""));
    assert!(
        script.0.stdout().ends_with("hot\n"),
        "{}",
        script.0.stdout()
    );
    home.fails("-d ann invite", 1, "fixed member list");
}

#[test]
fn demo_prints_what_the_readme_shows() {
    // Challenge strings and hashes are random. They are the only words with more than 11
    // characters.
    let stable = |text: &str| -> Vec<String> {
        text.split(|c: char| !c.is_alphanumeric())
            .filter(|word| (1..12).contains(&word.len()))
            .map(String::from)
            .collect()
    };
    let printed = TestBot::new().run("demo");
    assert_eq!(
        stable(&printed),
        stable(&code_blocks("README.md", "text")[0]),
        "{printed}"
    );
}

/// Git on Windows checks a symbolic link out as a file that contains the path.
#[test]
fn text_of_the_demo_is_a_copy_of_the_licence() {
    let text = Path::new(env!("CARGO_MANIFEST_DIR")).join("LICENSE-APACHE");
    assert!(!text.is_symlink());
    assert_eq!(
        std::fs::read_to_string(text).unwrap(),
        include_str!("../../../../LICENSE-APACHE")
    );
}
