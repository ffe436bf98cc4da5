//! Serialisation of [`Event`].
//!
//! To find the tag, the derived deserialiser buffers an event in a form that has lost the text of
//! its values. It is therefore derived as an inherent function (`remote`), and used only for events
//! without a value. That choice needs the tag before the event is read: JSON is parsed twice, and a
//! binary format gets a pair of the tag and the event.

use alloc::boxed::Box;
use alloc::string::String;
use core::fmt;

use serde::de::{DeserializeSeed, Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use super::{Error, Event, Json, NamedBot};

/// In a binary format, an event is a pair of its [name](Event::name) and the form that it has in
/// JSON.
impl Serialize for Event {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if to.is_human_readable() {
            Derived(self).serialize(to)
        } else {
            (self.name(), Derived(self)).serialize(to)
        }
    }
}

/// Of the human-readable formats, this supports only `serde_json`, as [`Json`] does.
impl<'de> Deserialize<'de> for Event {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        if !from.is_human_readable() {
            return from.deserialize_tuple(2, PairVisitor);
        }

        let text = Box::<RawValue>::deserialize(from)?;
        let tag: Tag = Deserialize::deserialize(&*text).map_err(D::Error::custom)?;
        tag.deserialize(&*text).map_err(D::Error::custom)
    }
}

/// Serialises an event in its derived form.
struct Derived<'a>(&'a Event);

impl Serialize for Derived<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        Event::serialize(self.0, to)
    }
}

/// The name of an event's variant. As a seed, it reads such an event from its derived form.
#[derive(Deserialize)]
struct Tag {
    r#type: String,
}

impl<'de> DeserializeSeed<'de> for Tag {
    type Value = Event;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Event, D::Error> {
        #[derive(Deserialize)]
        struct CallResult {
            from: NamedBot,
            result: Json,
            error: Option<Error>,
        }

        match self.r#type.as_str() {
            "changed" => Deserialize::deserialize(from).map(Event::Changed),
            "endorsement_changed" => Deserialize::deserialize(from).map(Event::EndorsementChanged),
            "post" => Deserialize::deserialize(from).map(Event::Post),
            "message" => Deserialize::deserialize(from).map(Event::Message),
            "invocation" => Deserialize::deserialize(from).map(Event::Invocation),
            "call_result" => CallResult::deserialize(from).map(|call| Event::CallResult {
                from: call.from,
                result: call.result,
                error: call.error,
            }),
            _ => Event::deserialize(from),
        }
    }
}

struct PairVisitor;

impl<'de> Visitor<'de> for PairVisitor {
    type Value = Event;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a pair of an event's name and the event")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut pair: A) -> Result<Event, A::Error> {
        let name = pair.next_element()?;
        let name = name.ok_or_else(|| A::Error::invalid_length(0, &self))?;
        let event = pair.next_element_seed(Tag { r#type: name })?;
        event.ok_or_else(|| A::Error::invalid_length(1, &self))
    }
}
