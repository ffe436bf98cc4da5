//! A link whose test decides when its output is delivered.

use std::ops::{Deref, DerefMut};

use interbot::bytes::Bytes;
use interbot::link::{Link, LinkAction, LinkInput};
use interbot::{Instant, Output};

pub(crate) struct TestLink {
    link: Link,
    /// The bytes that the link has sent, and that the test has not taken yet.
    output: Vec<u8>,
}

impl TestLink {
    /// Passes received bytes to the link, and returns its actions other than `Send`.
    pub(crate) fn receive(&mut self, now: Instant, bytes: &[u8]) -> Vec<LinkAction> {
        let input = LinkInput::Bytes(bytes);
        self.link.handle(now, input).expect("the link was polled");
        self.drain()
    }

    /// Returns all bytes that the link has sent since the previous call. Discards other actions.
    pub(crate) fn take_output(&mut self) -> Bytes {
        self.drain();
        std::mem::take(&mut self.output).into()
    }

    pub(crate) fn has_output(&self) -> bool {
        !self.output.is_empty()
    }

    fn drain(&mut self) -> Vec<LinkAction> {
        let mut actions = Vec::new();
        while let Output::Do(action) = self.link.poll() {
            match action {
                LinkAction::Send(bytes) => self.output.extend_from_slice(&bytes),
                action => actions.push(action),
            }
        }
        actions
    }
}

impl From<Link> for TestLink {
    fn from(link: Link) -> Self {
        let output = Vec::new();
        Self { link, output }
    }
}

impl Deref for TestLink {
    type Target = Link;

    fn deref(&self) -> &Link {
        &self.link
    }
}

impl DerefMut for TestLink {
    fn deref_mut(&mut self) -> &mut Link {
        &mut self.link
    }
}
