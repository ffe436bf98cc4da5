//! Inputs and outputs as lines: what a replay compares, and people read.

use alloc::format;
use alloc::string::String;

use crate::crypto::sha256;
use crate::node::{Action, Input, Output};
use crate::protocol::join::Applicant;

/// Most letters of an input's line.
const MAX_LINE_CHARS: usize = 120;

/// One line for an input, of what is long the beginning.
pub(crate) fn input_line(input: &Input) -> String {
    let mut line = match input {
        Input::Bytes(link, bytes) => format!("Bytes({link:?}, {} bytes)", bytes.len()),
        Input::Publish(body) => format!("Publish({} bytes)", body.len()),
        input => format!("{input:?}"),
    };
    if let Some((end, _)) = line.char_indices().nth(MAX_LINE_CHARS) {
        line.replace_range(end.., "…");
    }
    line
}

/// One line for one output. It has everything that a replay can know: no sealed bytes, no bodies of posts, and of records a hash.
pub(crate) fn output_line(output: &Output) -> String {
    match output {
        Output::Do(Action::Send { link, bytes }) => {
            format!("Send({link:?}, {} bytes)", bytes.len())
        }
        Output::Do(Action::Persist { id, item }) => {
            let hash = sha256(&[&Applicant::without_token(&item.key, &item.value)]);
            format!(
                "Persist({id:?}, {:?}, {} bytes, {:02x?})",
                item.key,
                item.value.len(),
                &hash[..4]
            )
        }
        Output::Do(Action::Notify(event)) => format!("{event:?}"),
        Output::Do(action) => format!("{action:?}"),
        output => format!("{output:?}"),
    }
}
