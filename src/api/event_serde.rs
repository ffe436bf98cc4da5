//! Serialisation of [`Event`].
//!
//! To find the tag, the derived deserialiser buffers an event in a form that has lost the text of
//! its values. It is therefore derived as an inherent function (`remote`), and used only for events
//! without a value.

use alloc::boxed::Box;
use alloc::string::String;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use super::{Error, Event, Json, NamedBot};

impl Serialize for Event {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, to)
    }
}

/// Supports only `serde_json`.
impl<'de> Deserialize<'de> for Event {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        parse(&Box::<RawValue>::deserialize(from)?).map_err(D::Error::custom)
    }
}

fn parse(event: &RawValue) -> serde_json::Result<Event> {
    #[derive(Deserialize)]
    struct Tag {
        r#type: String,
    }

    #[derive(Deserialize)]
    struct CallResult {
        from: NamedBot,
        result: Json,
        error: Option<Error>,
    }

    match Tag::deserialize(event)?.r#type.as_str() {
        "changed" => Deserialize::deserialize(event).map(Event::Changed),
        "endorsement_changed" => Deserialize::deserialize(event).map(Event::EndorsementChanged),
        "post" => Deserialize::deserialize(event).map(Event::Post),
        "message" => Deserialize::deserialize(event).map(Event::Message),
        "invocation" => Deserialize::deserialize(event).map(Event::Invocation),
        "call_result" => CallResult::deserialize(event).map(|call| Event::CallResult {
            from: call.from,
            result: call.result,
            error: call.error,
        }),
        _ => Event::deserialize(event),
    }
}
