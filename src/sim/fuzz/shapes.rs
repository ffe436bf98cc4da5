//! Generates values that have the shape of an application's type, and hostile contents.

use alloc::string::ToString;
use alloc::vec::Vec;

use arbitrary::{Arbitrary, Result, Unstructured};
use serde::Serialize;
use serde_json::Value;

use super::generate::{json_value, number, text};
use crate::api::Json;

/// The maximum number of changes to one value.
const MAX_MUTATIONS: u8 = 3;

/// A source of values that a handler accepts.
#[derive(Clone, Debug)]
pub(super) enum ValueShape {
    Sample(Value),
    Type(fn(&mut Unstructured<'_>) -> Option<Value>),
}

impl ValueShape {
    pub(super) fn of_type<T: for<'a> Arbitrary<'a> + Serialize>() -> Self {
        Self::Type(|u| serde_json::to_value(u.arbitrary::<T>().ok()?).ok())
    }
}

/// The bytes from which one value is derived. They are set aside when a member is generated,
/// because the shapes are given later.
#[derive(Arbitrary, Clone, Debug)]
pub(super) struct ValueSeed {
    mutations: [u8; 32],
    contents: [u8; 64],
}

impl ValueSeed {
    /// Returns a value of one of the `shapes`, or `None` if a value of any shape is to be sent.
    pub(super) fn value(&self, shapes: &[ValueShape]) -> Option<Json> {
        let u = &mut Unstructured::new(&self.mutations);
        if u.ratio(1, 4).ok()? {
            return None;
        }
        let mut value = match u.choose(shapes).ok()? {
            ValueShape::Sample(sample) => sample.clone(),
            ValueShape::Type(generate) => generate(&mut Unstructured::new(&self.contents))?,
        };
        for _ in 0..u.int_in_range(0..=MAX_MUTATIONS).ok()? {
            mutate(u, &mut value).ok()?;
        }
        Some(Json::from_raw(value.to_string()))
    }
}

/// Changes one part of `value`, and mostly keeps that part's JSON type.
fn mutate(u: &mut Unstructured<'_>, value: &mut Value) -> Result<()> {
    // Occasionally ignore the type. The last argument of `json_value` limits the nesting: 1 allows
    // a flat array or object, and 0 only a scalar.
    if u.ratio(1, 16)? {
        *value = json_value(u, 1)?;
        return Ok(());
    }

    match value {
        // A null, such as an absent option, does not reveal its type. Try any scalar.
        Value::Null => *value = json_value(u, 0)?,
        Value::Bool(flag) => *flag = !*flag,
        Value::Number(old) if old.is_f64() => *value = u.arbitrary::<f64>()?.into(),
        // One in four integers becomes negative. `number` is unsigned, and the shift makes it fit
        // an `i64`. Subtracting it from -1 covers the range from -1 to `i64::MIN`.
        Value::Number(_) if u.ratio(1, 4)? => *value = (-1 - (number(u)? >> 1) as i64).into(),
        Value::Number(_) => *value = number(u)?.into(),
        // Appending keeps the beginning of the text, so a prefix that the handler requires
        // survives.
        Value::String(old) if u.ratio(1, 4)? => old.push_str(&text(u)?),
        Value::String(old) => *old = text(u)?,

        // A changed structure is more often rejected when it is decoded, and then never reaches the
        // handler. Most changes to a container therefore go to one of its elements. An empty one
        // has none, and gets a scalar.
        Value::Array(items) if items.is_empty() => items.push(json_value(u, 0)?),
        Value::Array(items) => {
            let index = u.choose_index(items.len())?;
            match u.int_in_range(0..=7)? {
                0 => items.clear(),
                1 => drop(items.remove(index)),
                2 => items.push(items[index].clone()),
                _ => mutate(u, &mut items[index])?,
            }
        }
        Value::Object(fields) if fields.is_empty() => {
            fields.insert(text(u)?, json_value(u, 0)?);
        }
        Value::Object(fields) => {
            let names: Vec<_> = fields.keys().cloned().collect();
            let name = u.choose(&names)?;
            if u.ratio(1, 8)? {
                fields.remove(name);
            } else {
                mutate(u, &mut fields[name])?;
            }
        }
    }
    Ok(())
}
