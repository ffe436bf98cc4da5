//! JSON Schemas of the types that have hand-written JSON forms.

use alloc::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

use super::{Checkpoint, Json, ProposalId};
use crate::identity::BotId;

/// Implements `JsonSchema` for a type with the given schema.
macro_rules! schema {
    ($name:ident, $schema:tt) => {
        impl JsonSchema for $name {
            fn schema_name() -> Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!($schema)
            }
        }
    };
}

schema!(Json, { "description": "An application value: any JSON that is nested at most 64 levels deep." });
schema!(BotId, { "description": "A bot's public key in Bech32m.", "type": "string" });
schema!(Checkpoint, { "description": "A block of the ledger, as `ibotcp1...`.", "type": "string" });
schema!(ProposalId, { "description": "A proposal's number, a colon and its hash.", "type": "string" });
