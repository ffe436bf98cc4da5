//! Decodes values for the typed handles, and lets a fuzz harness see the outcome.

use serde::de::DeserializeOwned;

use crate::api::{Error, Json};

pub(super) fn decode<T: DeserializeOwned>(value: &Json) -> Result<T, Error> {
    let result = value.decode();
    #[cfg(feature = "arbitrary")]
    RECORDED.with_borrow_mut(|recorded| {
        if let Some(recorded) = recorded {
            recorded.push(Decoding {
                value: value.clone(),
                type_name: core::any::type_name::<T>(),
                is_accepted: result.is_ok(),
            });
        }
    });
    result
}

/// One attempt of a typed handle to decode a value.
#[cfg(feature = "arbitrary")]
pub(crate) struct Decoding {
    pub(crate) value: Json,
    pub(crate) type_name: &'static str,
    pub(crate) is_accepted: bool,
}

#[cfg(feature = "arbitrary")]
std::thread_local! {
    /// `None` outside of [`record_decodings`].
    static RECORDED: core::cell::RefCell<Option<Vec<Decoding>>> =
        const { core::cell::RefCell::new(None) };
}

/// Calls `run`, and also returns what the typed handles have decoded on this thread meanwhile.
#[cfg(feature = "arbitrary")]
pub(crate) fn record_decodings<T>(run: impl FnOnce() -> T) -> (T, Vec<Decoding>) {
    let outer = RECORDED.replace(Some(Vec::new()));
    let result = run();
    (result, RECORDED.replace(outer).unwrap_or_default())
}
