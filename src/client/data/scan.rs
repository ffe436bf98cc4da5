//! Scans as streams, which request one page at a time.

use core::fmt;
use core::pin::Pin;
use core::task::{Context, Poll};

use futures_util::stream::{self, BoxStream, Stream, StreamExt};

use crate::api::{self, Error, Method, Page};
use crate::client::Bot;
use crate::client::decoding::ValueDecoder;

/// Returns the items of all pages of a scan. `request` returns the request for a cursor.
pub(super) fn pages<M, I>(
    bot: &Bot,
    request: impl Fn(Option<String>) -> M + Send + 'static,
) -> BoxStream<'static, Result<I, Error>>
where
    M: Method<Output = Page<I>>,
    I: Send + 'static,
{
    let bot = bot.clone();
    // The state is `Some` of the next request's cursor, or `None` after the last page or an error.
    // The first request has no cursor, hence `Some(None)`.
    let pages = stream::unfold(Some(None), move |cursor| {
        let page = cursor.map(|cursor| bot.request(request(cursor)));
        async move {
            let (items, next_state) = match page?.await {
                Ok(page) => (
                    page.items.into_iter().map(Ok).collect(),
                    page.next.map(Some),
                ),
                Err(error) => (vec![Err(error)], None),
            };
            Some((items, next_state))
        }
    });
    pages.flat_map(stream::iter).fuse().boxed()
}

/// A [`Stream`] of the entries of a namespace, which are read one page at a time.
///
/// A scan is not a snapshot: it may or may not see writes that happen while it runs. A value of the
/// wrong type yields an [`InvalidValue`](api::ErrorKind::InvalidValue) error that names its key and
/// author, and the scan continues. Any other error is the last item.
#[must_use = "nothing is read until the stream is polled"]
pub struct ScanStream<T>(pub(super) BoxStream<'static, Result<T, Error>>);

impl<T: 'static> ScanStream<T> {
    pub(super) fn new<M: Method<Output = Page<I>>, I: Send + 'static>(
        bot: &Bot,
        request: impl Fn(Option<String>) -> M + Send + 'static,
        decode: fn(&ValueDecoder, I) -> Result<T, Error>,
    ) -> Self {
        let decoder = bot.decoder.clone();
        Self(
            pages(bot, request)
                .map(move |item| decode(&decoder, item?))
                .boxed(),
        )
    }
}

impl<T> ScanStream<T> {
    /// Returns the next entry, or `None` at the end of the scan.
    pub async fn next(&mut self) -> Option<Result<T, Error>> {
        self.0.next().await
    }

    /// Reads all remaining entries, and skips those whose values have the wrong type.
    ///
    /// # Errors
    ///
    /// Returns any other error of the scan.
    pub async fn collect_valid(mut self) -> Result<Vec<T>, Error> {
        let mut entries = Vec::new();
        while let Some(entry) = self.next().await {
            match entry {
                Err(error) if error.kind == api::ErrorKind::InvalidValue => {}
                entry => entries.push(entry?),
            }
        }
        Ok(entries)
    }
}

impl<T> Stream for ScanStream<T> {
    type Item = Result<T, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

impl<T> fmt::Debug for ScanStream<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScanStream").finish_non_exhaustive()
    }
}
