//! Generates values of the API from its JSON Schema, so that no new variant or field is missed.

use arbitrary::{Result, Unstructured};
use interbot::api::{Checkpoint, ProposalId};
use interbot::membership::ProposalHash;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use crate::host::id;

/// Returns a random value of each variant of the enum `T`.
pub(super) fn each_variant<T: JsonSchema + DeserializeOwned>(
    u: &mut Unstructured<'_>,
) -> Result<Vec<T>> {
    let root = schemars::schema_for!(T).to_value();
    let variants = root["oneOf"].as_array().expect("the type is an enum");

    let mut values = Vec::new();
    for variant in variants {
        let text = to_text(&instance(variant, &root["$defs"], u)?);
        let value = serde_json::from_str(&text);
        values.push(value.unwrap_or_else(|error| panic!("cannot read {text}: {error}")));
    }
    Ok(values)
}

/// Writes `method` before `params` and `result`, as requests and responses require.
fn to_text(value: &Value) -> String {
    match (value.get("method"), value.as_object()) {
        (Some(method), Some(members)) => {
            let mut others = members.iter().filter(|(name, _)| *name != "method");
            let (name, content) = others.next().expect("a method has content");
            format!(r#"{{"method":{method},"{name}":{content}}}"#)
        }
        _ => value.to_string(),
    }
}

/// Returns a random instance of `schema`, whose references lead to `definitions`.
fn instance(schema: &Value, definitions: &Value, u: &mut Unstructured<'_>) -> Result<Value> {
    if let Some(constant) = schema.get("const") {
        return Ok(constant.clone());
    }
    if let Some(Value::Array(constants)) = schema.get("enum") {
        return u.choose(constants).cloned();
    }
    if let Some(Value::Array(choices)) = schema.get("oneOf").or(schema.get("anyOf")) {
        return instance(u.choose(choices)?, definitions, u);
    }

    // An internally tagged variant has both a reference to its struct, and the tag as a property.
    let referenced = match schema["$ref"].as_str() {
        Some(path) => named(path.trim_start_matches("#/$defs/"), definitions, u)?,
        None => Value::Null,
    };
    let kind = match &schema["type"] {
        Value::Null => return Ok(referenced),
        Value::Array(kinds) => u.choose(kinds)?,
        kind => kind,
    };

    Ok(match kind.as_str() {
        Some("null") => Value::Null,
        Some("boolean") => u.arbitrary::<bool>()?.into(),
        Some("string") => u.arbitrary::<String>()?.into(),
        Some("integer") => match schema["format"].as_str() {
            Some("uint8") => u.arbitrary::<u8>()?.into(),
            Some("uint16") => u.arbitrary::<u16>()?.into(),
            Some("uint32" | "uint") => u.arbitrary::<u32>()?.into(),
            Some("uint64") => u.arbitrary::<u64>()?.into(),
            Some("int64") => u.arbitrary::<i64>()?.into(),
            _ => panic!("unknown integer format in {schema}"),
        },
        Some("array") => (0..u.int_in_range(0..=2)?)
            .map(|_| instance(&schema["items"], definitions, u))
            .collect::<Result<_>>()?,
        Some("object") => {
            let mut members = referenced.as_object().cloned().unwrap_or_default();
            for (name, member) in schema["properties"].as_object().unwrap_or(&Map::new()) {
                members.insert(name.clone(), instance(member, definitions, u)?);
            }
            members.into()
        }
        _ => panic!("unknown type in {schema}"),
    })
}

/// Returns an instance of the type `name`. The schemas of some do not describe their syntax.
fn named(name: &str, definitions: &Value, u: &mut Unstructured<'_>) -> Result<Value> {
    Ok(match name {
        "BotId" => json!(id(u.int_in_range(1..=4)?)),
        "Checkpoint" => json!(u.arbitrary::<Checkpoint>()?),
        "ProposalId" => json!(ProposalId {
            number: u.arbitrary()?,
            hash: ProposalHash(u.arbitrary()?),
        }),
        "Json" => {
            let text: String = u.arbitrary()?;
            let number: i64 = u.arbitrary()?;
            let values = [json!(null), json!(text), json!({ text: [number, 0.1] })];
            u.choose(&values)?.clone()
        }
        _ => instance(&definitions[name], definitions, u)?,
    })
}
