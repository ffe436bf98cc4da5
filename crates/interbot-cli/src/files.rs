//! Reading and writing whole files, and the meaning of `-` as a file's name.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use clap::builder::{PathBufValueParser, TypedValueParser};
use encoding_rs::{DecoderResult, Encoding, UTF_8};
use interbot::api::{Error, ErrorKind};
use interbot_os::files::{self, Access};

use crate::error::{Context, Result, invalid};

/// Maximum length of a file that is held in memory as a whole, such as an import, in bytes.
pub(crate) const MAX_FILE_LEN: u64 = 1 << 30;
/// Maximum length of a short text, such as the settings or a value, in bytes. For a value of
/// 64 KiB, it leaves room for indentation and for UTF-16.
const MAX_TEXT_LEN: u64 = 1 << 20;

/// Creates or replaces the file `name` in `dir` atomically. Only its owner can read it.
pub(crate) fn replace_file(dir: &Path, name: &str, text: &str) -> io::Result<()> {
    files::replace(&dir.join(name), Access::Private, text.as_bytes())
}

/// Writes `bytes` durably to the new `file`, which gets its name only once it is complete. Never
/// replaces a file. If the process is killed, a hidden temporary file can remain beside it.
pub(crate) fn create_file(file: &Path, bytes: &[u8]) -> Result<()> {
    files::write_new(file, Access::Usual, |output| output.write_all(bytes))
        .context(format_args!("cannot create {}", file.display()))
}

/// Returns the parser for a path argument that cannot be standard input or output. It refuses `-`,
/// with which a user means a pipe, and not a file of that name.
pub(crate) fn named_path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| match path == Path::new("-") {
        true => Err("standard input and output cannot be used here; give a path"),
        false => Ok(path),
    })
}

/// Returns the name of an input `file` for a message.
fn input_name(file: &Path) -> String {
    match file == Path::new("-") {
        true => "standard input".into(),
        false => file.display().to_string(),
    }
}

/// Reads a file, or standard input if `file` is `-`. Stops with an error after `limit` bytes, or at
/// once if the file is known to be longer.
pub(crate) fn read_bytes(file: &Path, limit: u64) -> Result<Vec<u8>> {
    let operation = format!("cannot read {}", input_name(file));
    let (input, known_len): (Box<dyn Read>, _) = if file == Path::new("-") {
        (Box::new(io::stdin()), 0)
    } else {
        let file = File::open(file).context(&operation)?;
        let len = file.metadata().context(&operation)?.len();
        (Box::new(file), len)
    };

    let mut bytes = Vec::new();
    if known_len <= limit {
        // A buffer that grows could take twice the file's length.
        let reserved = bytes.try_reserve_exact(known_len as usize);
        reserved.map_err(io::Error::from).context(&operation)?;
        let read = input.take(limit + 1).read_to_end(&mut bytes);
        read.context(&operation)?;
    }
    if known_len.max(bytes.len() as u64) > limit {
        let message = format!("{operation}: it is longer than {limit} bytes");
        return Err(Error::new(ErrorKind::TooLarge, message));
    }
    Ok(bytes)
}

/// Reads a short text from a file, or from standard input if `file` is `-`.
pub(crate) fn read_text(file: &Path) -> Result<String> {
    decode(&read_bytes(file, MAX_TEXT_LEN)?, UTF_8, true)
        .map_err(|error| error.context(format_args!("cannot read {}", input_name(file))))
}

/// Converts bytes to text. A byte order mark of UTF-8 or UTF-16 overrides `encoding`, and is
/// removed. Unless the input `has_ended`, it may stop within a character.
pub(crate) fn decode(bytes: &[u8], encoding: &'static Encoding, has_ended: bool) -> Result<String> {
    let mut decoder = encoding.new_decoder();
    let max_len = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    let mut text = String::new();
    let reserved = text.try_reserve_exact(max_len.unwrap_or(usize::MAX));
    reserved
        .map_err(io::Error::from)
        .context("cannot decode it")?;

    let (result, _) = decoder.decode_to_string_without_replacement(bytes, &mut text, has_ended);
    if result != DecoderResult::InputEmpty {
        let line = text.split('\n').count();
        let message = format!("line {line} is not {}", decoder.encoding().name());
        return Err(invalid(message).with_hint("save it as UTF-8"));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use encoding_rs::WINDOWS_1251;

    use super::*;

    #[test]
    fn text_is_decoded_exactly_or_refused_with_its_line() {
        let cases: [(&[u8], _, _); 6] = [
            (b"\xef\xbb\xbf a\r\n", UTF_8, Ok(" a\r\n")),
            (b"\xff\xfe\xac\x20\n\0", UTF_8, Ok("€\n")),
            (b"\xfe\xff\x20\xac", WINDOWS_1251, Ok("€")),
            (b"\xf7\xe0\xe9", WINDOWS_1251, Ok("чай")),
            (b"\xef\xbf\xbd\ncaf\xe9", UTF_8, Err("line 2 is not UTF-8")),
            (b"\xff\xfea\0b", UTF_8, Err("line 1 is not UTF-16LE")),
        ];
        for (bytes, encoding, expected) in cases {
            let text = decode(bytes, encoding, true);
            assert_eq!(text.as_deref().map_err(|error| &*error.message), expected);
        }
    }
}
