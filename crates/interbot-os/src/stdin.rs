//! Standard input as a source of lines.

use std::path::{Path, PathBuf};

/// Reads the lines of standard input, without their line endings, up to `capacity` lines ahead.
/// Invalid UTF-8 becomes U+FFFD. The channel closes at the end of the input, or if a read fails.
#[cfg(feature = "tokio")]
#[must_use]
pub fn read_lines(capacity: usize) -> tokio::sync::mpsc::Receiver<String> {
    let (sender, receiver) = tokio::sync::mpsc::channel(capacity);
    // The read cannot be cancelled, so as a task it would keep the runtime from ending.
    std::thread::spawn(move || {
        lines(std::io::stdin().lock()).try_for_each(|line| sender.blocking_send(line))
    });
    receiver
}

#[cfg(feature = "tokio")]
fn lines(input: impl std::io::BufRead) -> impl Iterator<Item = String> {
    let lines = input.split(b'\n').map_while(Result::ok);
    lines.map(|line| String::from_utf8_lossy(&line).trim_end_matches('\r').into())
}

/// Refuses a path argument that is `-`, or on Unix any name of standard input. A program that sends
/// the lines of its input to others would otherwise publish that file, which may be its key.
pub fn refuse_standard_input(path: PathBuf) -> Result<PathBuf, &'static str> {
    // The file has many names, such as `/dev/fd/0`, and its own if the input is redirected from it.
    #[cfg(unix)]
    let is_same_file = {
        use std::os::unix::fs::MetadataExt;
        let id = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
        id(&path).is_some_and(|file| Some(file) == id(Path::new("/dev/stdin")))
    };
    #[cfg(not(unix))]
    let is_same_file = false;

    if is_same_file || path == Path::new("-") {
        return Err("the lines of standard input are sent as messages or posts; name another file");
    }
    Ok(path)
}

#[cfg(all(test, feature = "tokio"))]
mod tests {
    use super::*;

    #[test]
    fn lines_continue_after_invalid_text_and_lose_only_their_endings() {
        let input = b" one \r\ncaf\xe9\n\nlast";
        let lines: Vec<_> = lines(&input[..]).collect();
        assert_eq!(lines, [" one ", "caf\u{fffd}", "", "last"]);
    }
}
