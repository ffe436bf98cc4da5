//! JSON parsing with error messages that avoid Rust type names.

/// Maps the Rust type names in serde's error messages to descriptions that make sense to the author
/// of a JSON file.
const TYPE_DESCRIPTIONS: [(&str, &str); 9] = [
    ("usize", "a whole number, 0 or more"),
    ("u64", "a whole number, 0 or more"),
    ("u32", "a whole number from 0 to 4294967295"),
    ("i64", "a whole number"),
    ("i32", "a whole number from -2147483648 to 2147483647"),
    ("a boolean", "true or false"),
    ("a sequence", "a list in [ ]"),
    ("value", "a name in quotes, or an object in { }"),
    ("struct", "an object in { }"),
];

/// Deserialises the JSON in `text`. An error names the offending JSON key and the expected type.
pub(crate) fn parse<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, String> {
    // Report syntax errors first, without a key.
    serde_json::from_str::<serde::de::IgnoredAny>(text).map_err(|error| error.to_string())?;
    let mut json = serde_json::Deserializer::from_str(text);
    serde_path_to_error::deserialize(&mut json).map_err(|error| {
        match error.path().to_string().as_str() {
            "." => describe_error(&error.inner().to_string()),
            key => format!("`{key}`: {}", describe_error(&error.inner().to_string())),
        }
    })
}

fn describe_error(error: &str) -> String {
    let described = error.rsplit_once("expected ").and_then(|(before, rest)| {
        let (expected, position) = rest.split_once(" at line ")?;
        let (_, description) = TYPE_DESCRIPTIONS
            .iter()
            .find(|(name, _)| expected == *name || expected.split(' ').next() == Some(name))?;
        Some(format!("{before}expected {description} at line {position}"))
    });
    described.unwrap_or_else(|| error.into())
}
