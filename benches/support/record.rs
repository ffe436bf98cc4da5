//! Workloads for the record encryption benchmarks: a message sent over an established link, and the
//! bare AEAD cipher as a baseline.

use std::hint::black_box;
use std::sync::Arc;

use aes_gcm::aead::consts::{U12, U16};
use aes_gcm::aead::{AeadInOut, KeyInit};
use interbot::crypto::CryptoProvider;
use interbot::link::{Link, LinkAction};

use crate::pair::{NOW, Pair, output, receive};

/// A benchmark fixture: the sender and the receiver of an established link, and the message to send
/// over it.
pub(crate) struct OpenLink {
    pub(crate) sender: Link,
    pub(crate) receiver: Link,
    message: Vec<u8>,
}

impl OpenLink {
    pub(crate) fn new(
        crypto: Arc<dyn CryptoProvider>,
        prefer_aes: bool,
        message_bytes: usize,
    ) -> Self {
        let (sender, receiver) = Pair::new(crypto, prefer_aes).handshake();
        Self {
            sender,
            receiver,
            message: vec![5; message_bytes],
        }
    }

    /// Encrypts the benchmark's message at the sending end of the link, and decrypts it at the
    /// receiving end.
    pub(crate) fn seal_and_open(&mut self) {
        assert!(self.sender.send(NOW, black_box(&self.message)).is_ok());
        let bytes = output(&mut self.sender);
        match receive(&mut self.receiver, &bytes) {
            LinkAction::Message(message) => assert_eq!(message.len(), self.message.len()),
            other => panic!("expected a message, got {other:?}"),
        }
    }
}

/// The baseline for the record encryption benchmark: an AEAD cipher used directly, without framing,
/// copies or a [`CryptoProvider`].
pub(crate) struct BareAead<A> {
    cipher: A,
    counter: u64,
    buffer: Vec<u8>,
}

impl<A: AeadInOut<NonceSize = U12, TagSize = U16> + KeyInit<KeySize = aes_gcm::aead::consts::U32>>
    BareAead<A>
{
    pub(crate) fn new(message_bytes: usize) -> Self {
        Self {
            cipher: A::new(&[9; 32].into()),
            counter: 0,
            buffer: vec![5; message_bytes],
        }
    }

    /// Encrypts and decrypts a buffer in place with the bare AEAD cipher, with associated data as
    /// long as a frame header.
    pub(crate) fn seal_and_open(&mut self) {
        let mut nonce = [0; 12];
        nonce[4..].copy_from_slice(&self.counter.to_be_bytes());
        let (nonce, associated) = (nonce.into(), black_box([3; 5]));
        let buffer = &mut self.buffer[..];
        let tag = self
            .cipher
            .encrypt_inout_detached(&nonce, &associated, black_box(&mut *buffer).into())
            .expect("the buffer is within the cipher's limit");
        self.cipher
            .decrypt_inout_detached(
                &nonce,
                &associated,
                black_box(buffer).into(),
                black_box(&tag),
            )
            .expect("the buffer was sealed with the same key");
        self.counter += 1;
    }
}
