//! One-line text summaries of a node's inputs and outputs, used to compare a replay with its
//! recording and to display it.

use alloc::format;
use alloc::string::String;

use crate::crypto::sha256;
use crate::node::{Action, Input, Output};
use crate::protocol::membership::redact_item;

/// The number of characters after which the one-line summary of a recorded node input is truncated.
const MAX_LINE_CHARS: usize = 120;

/// Summarises a node input as one line of text, truncated to [`MAX_LINE_CHARS`].
pub(crate) fn input_line(input: &Input) -> String {
    let mut line = match input {
        Input::Bytes(link, bytes) => format!("Bytes({link:?}, {} bytes)", bytes.len()),
        Input::Publish(_, body) => format!("Publish({} bytes)", body.len()),
        Input::Request(request) => format!("{request:?}"),
        input => format!("{input:?}"),
    };
    if let Some((end, _)) = line.char_indices().nth(MAX_LINE_CHARS) {
        line.replace_range(end.., "…");
    }
    line
}

/// Summarises a node output as one line of text, for the flight recording.
///
/// The summary contains only what a replay can reproduce: the length of ciphertext, no post bodies,
/// no contents of responses or application events, and a hash of each storage item.
pub(crate) fn output_line(output: &Output) -> String {
    match output {
        Output::Do(Action::Send { link, bytes }) => {
            format!("Send({link:?}, {} bytes)", bytes.len())
        }
        Output::Do(Action::Persist { id, item }) => {
            let hash = sha256(&[&redact_item(&item.key, &item.value)]);
            format!(
                "Persist({id:?}, {:?}, {} bytes, {:02x?})",
                item.key,
                item.value.len(),
                &hash[..4]
            )
        }
        Output::Do(Action::Notify(event)) => format!("{event:?}"),
        Output::Do(Action::Respond { id, result }) => match result {
            Ok(response) => format!("Respond({}, {})", id.0, response.name()),
            Err(error) => format!("Respond({}, {:?})", id.0, error.kind),
        },
        Output::Do(Action::Deliver {
            subscription,
            event,
        }) => {
            format!("Deliver({}, {})", subscription.0, event.name())
        }
        Output::Do(action) => format!("{action:?}"),
        output => format!("{output:?}"),
    }
}
