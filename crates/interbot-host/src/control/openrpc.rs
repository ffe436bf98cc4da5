//! Generates the [OpenRPC](https://spec.open-rpc.org/) document from the table of methods.
//!
//! That of the `interbot` program is committed as `openrpc.json`, and is the source of `RPC.md` and
//! of the Python and TypeScript types.

use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{Schema, SchemaGenerator};
use serde_json::{Value, json};

use super::message::Notification;
use super::methods::{Method, Methods};

/// The name of the service discovery method, which a document does not list.
pub(super) const DISCOVER: &str = "rpc.discover";

/// Returns the document. It has two extensions: `x-event` is the schema of the events of a method
/// that opens a subscription, and `x-notification` is that of the server's notifications.
pub(super) fn document(methods: &Methods) -> Value {
    let mut settings = SchemaSettings::draft07().with_transform(RecursiveTransform(tidy));
    settings.definitions_path = "/components/schemas".into();
    let mut generator = settings.into_generator();

    let methods = methods.iter().filter(|method| method.name != DISCOVER);
    let methods: Vec<Value> = methods
        .map(|method| describe(method, &mut generator))
        .collect();
    let notification = schema(
        SchemaGenerator::subschema_for::<Notification>,
        &mut generator,
    );

    json!({
        "openrpc": "1.3.2",
        "info": { "title": "interbot", "version": env!("CARGO_PKG_VERSION") },
        "methods": methods,
        "x-notification": notification,
        "components": { "schemas": generator.take_definitions(true) },
    })
}

fn describe(method: &Method, generator: &mut SchemaGenerator) -> Value {
    let params = schema(method.params, generator);
    let required = params["required"].as_array().map_or(&[][..], Vec::as_slice);
    let properties = params["properties"].as_object().into_iter().flatten();
    let mut properties: Vec<_> = properties.collect();

    // Required parameters come first, in the order of their declaration.
    let position = |name: &str| required.iter().position(|other| other == name);
    properties.sort_by_key(|(name, _)| position(name).unwrap_or(usize::MAX));
    let descriptors = properties.into_iter().map(|(name, schema)| {
        json!({ "name": name, "required": position(name).is_some(), "schema": schema })
    });

    let mut description = json!({
        "name": method.name,
        "description": params["description"],
        "paramStructure": "by-name",
        "params": descriptors.collect::<Value>(),
        "result": { "name": "result", "schema": schema(method.result, generator) },
    });
    if let Some(event) = method.event {
        description["x-event"] = schema(event, generator);
    }
    description
}

/// Generates a schema, and applies the transformations that the generator's definitions get.
fn schema(generate: fn(&mut SchemaGenerator) -> Schema, generator: &mut SchemaGenerator) -> Value {
    let mut schema = generate(generator);
    for transform in generator.transforms_mut() {
        transform.transform(&mut schema);
    }
    schema.to_value()
}

/// Rewrites a doc comment for readers who do not use Rust: without sections such as examples,
/// intra-doc links and line breaks inside paragraphs, and with `null` for `None`.
fn tidy(schema: &mut Schema) {
    if let Some(Value::String(text)) = schema.get_mut("description") {
        // Take the text before the first heading, and replace each link with the name in it.
        let mut plain = String::new();
        let mut rest = text.split("\n\n# ").next().unwrap_or_default();
        while let Some((before, link)) = rest.split_once("[`")
            && let Some((name, after)) = link.split_once("`]")
        {
            plain += &format!("{before}`{name}`");
            let target = after
                .strip_prefix('(')
                .and_then(|target| target.split_once(')'));
            rest = target.map_or(after, |(_, after)| after);
        }
        let plain = (plain + rest).replace("`None`", "`null`");

        let paragraphs = plain
            .split("\n\n")
            .map(|paragraph| paragraph.replace('\n', " "));
        *text = paragraphs.collect::<Vec<_>>().join("\n\n");
    }
}
