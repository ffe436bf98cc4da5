//! Decodes values for the typed handles, and lets a fuzz harness see the outcome.

#[cfg(feature = "arbitrary")]
use futures_channel::mpsc::UnboundedSender;
use serde::de::DeserializeOwned;

use crate::api::{Error, Json};

/// Shared by a [`Bot`](super::Bot) and all handles that are derived from it.
#[derive(Clone, Default)]
pub(super) struct ValueDecoder {
    #[cfg(feature = "arbitrary")]
    observer: Option<UnboundedSender<Decoding>>,
}

impl ValueDecoder {
    pub(super) fn decode<T: DeserializeOwned>(&self, value: &Json) -> Result<T, Error> {
        let result = value.decode();
        #[cfg(feature = "arbitrary")]
        if let Some(observer) = &self.observer {
            // An error means that the harness has ended.
            let _ = observer.unbounded_send(Decoding {
                value: value.clone(),
                type_name: core::any::type_name::<T>(),
                is_accepted: result.is_ok(),
            });
        }
        result
    }
}

/// One attempt of a typed handle to decode a value.
#[cfg(feature = "arbitrary")]
pub(crate) struct Decoding {
    pub(crate) value: Json,
    pub(crate) type_name: &'static str,
    pub(crate) is_accepted: bool,
}

#[cfg(feature = "arbitrary")]
impl super::Bot {
    /// Returns a handle to the same bot that reports each of its decodings to `observer`.
    pub(crate) fn observed_by(&self, observer: UnboundedSender<Decoding>) -> Self {
        let mut bot = self.clone();
        bot.decoder.observer = Some(observer);
        bot
    }
}
