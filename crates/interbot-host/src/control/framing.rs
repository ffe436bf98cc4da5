//! Splits a byte stream into lines of bounded length, and finds the id in a line that is not JSON.

use std::io;

use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};

use super::message::{Raw, is_id};

/// Maximum length in bytes of an id that [`IdScanner`] recognises, including its quotes.
const MAX_ID_LEN: usize = 256;

/// One line of input.
#[derive(Debug)]
pub(super) enum Line {
    /// The bytes of the line, without the line feed.
    Complete(Vec<u8>),
    /// The line exceeded the limit and was discarded. `id` is `null` if none was found in it.
    TooLong { id: Raw },
}

/// Reads lines, and buffers at most `max_len` bytes of each.
pub(super) struct LineReader<R> {
    input: BufReader<R>,
    max_len: usize,
}

impl<R: AsyncRead + Unpin> LineReader<R> {
    pub(super) fn new(input: R, max_len: usize) -> Self {
        Self {
            input: BufReader::with_capacity(64 << 10, input),
            max_len,
        }
    }

    /// Returns the next line, or `None` at the end of the input. The last line needs no line feed.
    ///
    /// Dropping the future discards the part of the line that it has read.
    pub(super) async fn next(&mut self) -> io::Result<Option<Line>> {
        let mut line = Vec::new();
        // Set once the line has exceeded the limit.
        let mut overflow: Option<IdScanner> = None;
        loop {
            let available = self.input.fill_buf().await?;
            // An empty buffer means that the input has ended. If a line has begun, it is returned
            // first.
            if available.is_empty() && line.is_empty() && overflow.is_none() {
                return Ok(None);
            }

            // Take the buffered bytes up to the end of the line.
            let line_feed = available.iter().position(|&byte| byte == b'\n');
            let is_last_part = line_feed.is_some() || available.is_empty();
            let len = line_feed.unwrap_or(available.len());
            line.extend_from_slice(&available[..len]);
            self.input.consume(len + usize::from(line_feed.is_some()));

            // A line that is too long is not kept. It is still read to its end and scanned for its
            // id, so that the error can be matched with the request.
            if overflow.is_some() || line.len() > self.max_len {
                overflow
                    .get_or_insert_default()
                    .feed(&std::mem::take(&mut line));
            }

            if is_last_part {
                return Ok(Some(match overflow {
                    Some(scanner) => Line::TooLong {
                        id: scanner.finish(),
                    },
                    None => Line::Complete(line),
                }));
            }
        }
    }
}

/// Returns the top-level `id` in a message that could not be parsed, or `null` if there is none.
pub(super) fn salvage_id(line: &[u8]) -> Raw {
    let mut scanner = IdScanner::default();
    scanner.feed(line);
    scanner.finish()
}

/// Finds the member `id` of a top-level object in constant memory. It tracks only strings and
/// nesting, so it tolerates invalid escapes, invalid UTF-8 and truncation elsewhere in the text.
#[derive(Default)]
struct IdScanner {
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
    /// The start of the current top-level member, without white space between tokens.
    member: Vec<u8>,
    id: Raw,
}

impl IdScanner {
    const KEY: &[u8] = br#""id":"#;

    fn feed(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            if self.is_in_string {
                // A quote ends the string unless it is escaped. A backslash escapes the next byte
                // unless it is escaped itself.
                self.is_in_string = self.is_escaped || byte != b'"';
                self.is_escaped = !self.is_escaped && byte == b'\\';
                self.push(byte);
                continue;
            }

            match byte {
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => {
                    self.end_member();
                    self.depth = self.depth.saturating_sub(1);
                }
                b',' => self.end_member(),
                _ if byte.is_ascii_whitespace() => {}
                _ => {
                    self.is_in_string = byte == b'"';
                    self.push(byte);
                }
            }
        }
    }

    fn push(&mut self, byte: u8) {
        // One byte more than the limit shows that an id is too long.
        if self.depth == 1 && self.member.len() <= Self::KEY.len() + MAX_ID_LEN {
            self.member.push(byte);
        }
    }

    fn end_member(&mut self) {
        if let Some(value) = self.member.strip_prefix(Self::KEY)
            && value.len() <= MAX_ID_LEN
            && let Ok(id) = serde_json::from_slice::<Raw>(value)
            && is_id(&id)
        {
            self.id = id;
        }
        self.member.clear();
    }

    /// Returns the id. One at the very end of the text is ignored, because it may be truncated.
    fn finish(self) -> Raw {
        self.id
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn salvage_id_in_invalid_json_finds_only_the_top_level_id() {
        for (line, id) in [
            (
                &br#"{"id": 7, "params": {"value": "\ud83d"}}"#[..],
                json!(7),
            ),
            (
                br#"{"params": {"id": 1, "a": [{"id": 2}]}, "id" : "x y"}"#,
                json!("x y"),
            ),
            (br#"{"a": "\", \"id\": 1, \\", "id": 3, "#, json!(3)),
            (b"{\"a\": \"\xff\", \"id\": 4}", json!(4)),
            (br#"{"params": {"id": 1}"#, json!(null)),
            (br#"{"id": {"id": 1}}"#, json!(null)),
            (br#"{"id": 12"#, json!(null)),
            (br#"[{"id": 1},"#, json!(null)),
            (b"}}]],", json!(null)),
            (format!(r#"{{"id": {:1<300},"#, "").as_bytes(), json!(null)),
        ] {
            assert_eq!(json!(salvage_id(line)), id, "{}", line.escape_ascii());
        }
    }

    #[tokio::test]
    async fn reader_after_overlong_line_continues_with_the_next() {
        let input = format!(
            "1234\n{{\"a\":\"{}\",\"id\":9}}\n\nlast",
            "x".repeat(200_000)
        );
        let mut reader = LineReader::new(input.as_bytes(), 4);
        let mut lines = Vec::new();
        while let Some(line) = reader.next().await.unwrap() {
            lines.push(match line {
                Line::Complete(bytes) => String::from_utf8(bytes).unwrap(),
                Line::TooLong { id } => format!("too long: {id}"),
            });
        }
        assert_eq!(lines, ["1234", "too long: 9", "", "last"]);
    }
}
