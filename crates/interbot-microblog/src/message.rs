//! Encoding and decoding of datagrams.
//!
//! | bytes | field |
//! | --- | --- |
//! | 4 | id: chosen by the requester, echoed in the reply, 0 if unsolicited |
//! | 1 | type |
//! | 2 | length of the body |
//! | … | body |
//! | 64 | optional signature over all preceding bytes |

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use bytes::{BufMut, Bytes, BytesMut};
use thiserror::Error;

use super::key::{BlogKey, BlogPublicKey, SIGNATURE_LEN};
use super::tree::BlogHash;

const HEADER_LEN: usize = 7;
/// Maximum length in bytes of a datagram's body: the largest UDP payload over IPv4, less this
/// protocol's header and signature.
pub(super) const MAX_BODY_LEN: usize = 65_507 - HEADER_LEN - SIGNATURE_LEN;

/// A micro-blog protocol message, as carried in one datagram. Type codes below 128 are requests,
/// and the others are replies or unsolicited messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BlogMessage<'a> {
    /// The handshake request, which opens or refreshes a session with a peer or with the rendezvous
    /// server.
    Hello {
        /// A bit set of the extensions that the sender supports. This crate uses none.
        flags: u32,
        /// The sender's name, at most 255 bytes. A server's name may be empty.
        name: &'a [u8],
    },
    /// The reply to `Hello`. It is also sent unsolicited for NAT hole punching.
    HelloReply {
        /// A bit set of the extensions that the sender supports. This crate uses none.
        flags: u32,
        /// The sender's name, at most 255 bytes. A server's name may be empty.
        name: &'a [u8],
    },
    /// Requests the root hash of the recipient's Merkle tree of posts.
    RootRequest,
    /// The root hash of the sender's Merkle tree, in reply to `RootRequest`.
    Root(BlogHash),
    /// Requests the node with this hash from the recipient's Merkle tree.
    GetDatum(BlogHash),
    /// A Merkle tree node, in reply to `GetDatum`.
    Datum {
        /// The requested hash. The recipient must verify that it is the SHA-256 of `value`.
        hash: BlogHash,
        /// The encoded Merkle tree node.
        value: &'a [u8],
    },
    /// Reports that the sender has no Merkle tree node with the requested hash.
    NoDatum(BlogHash),
    /// A request for NAT hole punching. It asks the rendezvous server to notify the peer at this
    /// address, which the sender cannot reach directly.
    NatTraversalClient(SocketAddr),
    /// The rendezvous server's request that the recipient punch a hole in its NAT for the peer at
    /// this address, which cannot reach the recipient directly.
    NatTraversalServer(SocketAddr),
    /// A human-readable error message.
    Error(&'a [u8]),
    /// A message type that the 2022-23 edition of the micro-blogging protocol does not define.
    Other(u8),
}

impl BlogMessage<'_> {
    /// Returns the value of the datagram's type field.
    #[must_use]
    pub const fn kind(&self) -> u8 {
        match self {
            Self::Hello { .. } => 0,
            Self::RootRequest => 1,
            Self::GetDatum(_) => 2,
            Self::HelloReply { .. } => 128,
            Self::Root(_) => 129,
            Self::Datum { .. } => 130,
            Self::NoDatum(_) => 131,
            Self::NatTraversalClient(_) => 132,
            Self::NatTraversalServer(_) => 133,
            Self::Error(_) => 254,
            Self::Other(kind) => *kind,
        }
    }

    /// Encodes a datagram, and signs it if `key` is given. An oversized name or body is truncated.
    #[must_use]
    pub fn encode(&self, id: u32, key: Option<&BlogKey>) -> Bytes {
        let mut out = BytesMut::with_capacity(HEADER_LEN + SIGNATURE_LEN + self.size_hint());
        out.put_u32(id);
        out.put_u8(self.kind());
        // The length of the body is filled in below.
        out.put_u16(0);

        match self {
            Self::Hello { flags, name } | Self::HelloReply { flags, name } => {
                let length = u8::try_from(name.len()).unwrap_or(u8::MAX);
                out.put_u32(*flags);
                out.put_u8(length);
                out.put_slice(&name[..length.into()]);
            }
            Self::GetDatum(hash) | Self::Root(hash) | Self::NoDatum(hash) => out.put_slice(&hash.0),
            Self::Datum { hash, value } => {
                out.put_slice(&hash.0);
                out.put_slice(value);
            }
            Self::NatTraversalClient(address) | Self::NatTraversalServer(address) => {
                match address.ip().to_canonical() {
                    IpAddr::V4(ip) => out.put_slice(&ip.octets()),
                    IpAddr::V6(ip) => out.put_slice(&ip.octets()),
                }
                out.put_u16(address.port());
            }
            Self::Error(text) => out.put_slice(text),
            Self::RootRequest | Self::Other(_) => {}
        }

        out.truncate(HEADER_LEN + MAX_BODY_LEN);
        let length =
            u16::try_from(out.len() - HEADER_LEN).expect("the body was truncated to MAX_BODY_LEN");
        out[5..HEADER_LEN].copy_from_slice(&length.to_be_bytes());

        if let Some(key) = key {
            let signature = key.sign(&out);
            out.put_slice(&signature);
        }
        out.freeze()
    }

    const fn size_hint(&self) -> usize {
        match self {
            Self::Hello { name, .. } | Self::HelloReply { name, .. } => 5 + name.len(),
            Self::Datum { value, .. } => 32 + value.len(),
            Self::Error(text) => text.len(),
            _ => 32,
        }
    }
}

/// The reason why a datagram is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BlogDatagramError {
    /// The datagram is shorter than a header. Holds its length in bytes.
    #[error("datagram of {0} bytes is shorter than the 7-byte header")]
    TooShort(usize),
    /// The body length in the header exceeds the rest of the datagram.
    #[error("truncated datagram: body length is {declared}, but only {available} bytes follow")]
    TruncatedBody {
        /// The length of the datagram's body in bytes, as its header declares it.
        declared: u16,
        /// The number of bytes that actually follow the datagram's header.
        available: usize,
    },
    /// The datagram's body is malformed for its message type. Holds the type code.
    #[error("malformed body for message type {0}")]
    InvalidBody(u8),
}

/// A decoded datagram, whose signature has not been verified yet.
#[derive(Clone, Copy, Debug)]
pub struct BlogDatagram<'a> {
    /// The request id. A reply echoes it, and an unsolicited message has 0.
    pub id: u32,
    /// The decoded message.
    pub message: BlogMessage<'a>,
    signed: &'a [u8],
    signature: Option<&'a [u8; SIGNATURE_LEN]>,
}

impl<'a> BlogDatagram<'a> {
    /// Decodes a datagram.
    ///
    /// Some implementations pad unsigned datagrams with 64 or more zero bytes. The 64 bytes after
    /// the body are therefore a signature only if they are not all zero. Any other trailing bytes
    /// are ignored.
    ///
    /// # Errors
    ///
    /// Returns a [`BlogDatagramError`] if the datagram is malformed and should be dropped.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, BlogDatagramError> {
        let Some(([a, b, c, d, kind, high, low], rest)) = bytes.split_first_chunk::<HEADER_LEN>()
        else {
            return Err(BlogDatagramError::TooShort(bytes.len()));
        };
        let declared = u16::from_be_bytes([*high, *low]);
        let Some((body, tail)) = rest.split_at_checked(declared.into()) else {
            return Err(BlogDatagramError::TruncatedBody {
                declared,
                available: rest.len(),
            });
        };

        let message = read(*kind, body).ok_or(BlogDatagramError::InvalidBody(*kind))?;
        let signature = tail
            .first_chunk()
            .filter(|signature| signature.iter().any(|byte| *byte != 0));
        let signed = &bytes[..HEADER_LEN + body.len()];
        Ok(Self {
            id: u32::from_be_bytes([*a, *b, *c, *d]),
            message,
            signed,
            signature,
        })
    }

    /// Returns `true` if the datagram has a signature, without verifying it.
    #[must_use]
    pub const fn is_signed(&self) -> bool {
        self.signature.is_some()
    }

    /// Returns `true` if the datagram has a valid signature by `key`.
    #[must_use]
    pub fn is_signed_by(&self, key: &BlogPublicKey) -> bool {
        self.signature
            .is_some_and(|signature| key.verify(self.signed, signature))
    }
}

/// Decodes the body of a message of type `kind`. Returns `None` if it is malformed.
fn read(kind: u8, body: &[u8]) -> Option<BlogMessage<'_>> {
    let hash = || body.try_into().ok().map(BlogHash);
    Some(match kind {
        0 | 128 => {
            let ([a, b, c, d, length], rest) = body.split_first_chunk()?;
            let flags = u32::from_be_bytes([*a, *b, *c, *d]);
            let name = rest.get(..usize::from(*length))?;
            if kind == 0 {
                BlogMessage::Hello { flags, name }
            } else {
                BlogMessage::HelloReply { flags, name }
            }
        }
        1 => BlogMessage::RootRequest,
        2 => BlogMessage::GetDatum(hash()?),
        129 => BlogMessage::Root(hash()?),
        130 => {
            let (hash, value) = body.split_first_chunk()?;
            BlogMessage::Datum {
                hash: BlogHash(*hash),
                value,
            }
        }
        131 => BlogMessage::NoDatum(hash()?),
        132 => BlogMessage::NatTraversalClient(address(body)?),
        133 => BlogMessage::NatTraversalServer(address(body)?),
        254 => BlogMessage::Error(body),
        _ => BlogMessage::Other(kind),
    })
}

/// Decodes a socket address of 6 bytes (IPv4) or 18 bytes (IPv6). Some implementations send IPv4
/// addresses in the mapped form.
fn address(body: &[u8]) -> Option<SocketAddr> {
    let (ip, port) = body.split_last_chunk()?;
    let ip = match ip.len() {
        4 => IpAddr::from(Ipv4Addr::from(<[u8; 4]>::try_from(ip).ok()?)),
        _ => IpAddr::from(Ipv6Addr::from(<[u8; 16]>::try_from(ip).ok()?)),
    };
    Some(SocketAddr::new(
        ip.to_canonical(),
        u16::from_be_bytes(*port),
    ))
}
