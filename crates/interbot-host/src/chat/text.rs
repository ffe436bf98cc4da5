//! Texts as they fit a chat.

use ciborium::Value;

/// Bytes of a line without the marks below: IRC has 512 for it and for what stands before it.
const MAX_LINE: usize = 350 - MARK.len() - MORE.len();
/// Stands before a line that another bot could take for a command.
const MARK: &str = "> ";
/// Ends the last line where there is more.
const MORE: &str = " …";

/// Cuts a text into lines, if possible between words, and into so many at most.
pub(super) fn cut(text: &str, most: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for line in text.lines() {
        let line = line.replace(char::is_control, " ");
        let mut rest = line.trim();
        while !rest.is_empty() {
            if lines.len() == most {
                lines
                    .last_mut()
                    .into_iter()
                    .for_each(|last| last.push_str(MORE));
                return lines;
            }
            let ends = rest
                .char_indices()
                .map(|(at, letter)| at + letter.len_utf8());
            let mut end = ends
                .take_while(|end| *end <= MAX_LINE)
                .last()
                .unwrap_or_default();
            if end < rest.len() {
                end = rest[..end]
                    .rfind(' ')
                    .filter(|blank| *blank > MAX_LINE / 2)
                    .unwrap_or(end);
            }
            let is_sign = |letter: char| letter.is_ascii_punctuation() && letter != '`';
            let mark = if rest.starts_with(is_sign) { MARK } else { "" };
            lines.push(format!("{mark}{}", &rest[..end]));
            rest = rest[end..].trim_start();
        }
    }
    lines
}

/// What a command brought, whatever its type.
pub(super) fn shown(value: &Value) -> String {
    match value {
        Value::Null => "done".into(),
        Value::Text(text) => text.clone(),
        Value::Bool(is_so) => is_so.to_string(),
        Value::Integer(number) => i128::from(*number).to_string(),
        Value::Float(number) => number.to_string(),
        Value::Bytes(bytes) => format!("{} bytes", bytes.len()),
        Value::Tag(_, value) => shown(value),
        Value::Array(all) => all.iter().map(shown).collect::<Vec<_>>().join(", "),
        Value::Map(all) => {
            let pairs = all
                .iter()
                .map(|(key, value)| format!("{}: {}", shown(key), shown(value)));
            pairs.collect::<Vec<_>>().join(", ")
        }
        other => format!("{other:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_fit_end_at_words_and_are_no_commands() {
        assert_eq!(
            cut("tea\x02 = hot\r\n\n  !quit  ", 4),
            ["tea  = hot", "> !quit"]
        );
        let long = cut(&"süße Worte, ".repeat(1_000), 4);
        assert_eq!(long.len(), 4);
        assert!(
            long.iter()
                .all(|line| line.len() <= 350 && !line.starts_with(' ')),
            "{long:?}"
        );
        assert!(
            long[0].ends_with(',') || long[0].ends_with("süße"),
            "{long:?}"
        );
        assert!(
            long[3].ends_with(MORE) && !long[2].ends_with(MORE),
            "{long:?}"
        );
        let solid = cut(&"!ü".repeat(300), 4);
        assert!(
            solid.len() == 3 && solid.iter().all(|line| line.len() <= 350),
            "{solid:?}"
        );
        assert_eq!(cut("", 4), [""; 0]);
    }
}
