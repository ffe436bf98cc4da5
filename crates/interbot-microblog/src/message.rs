//! What datagrams say.
//!
//! | bytes | field |
//! | --- | --- |
//! | 4 | id: chosen by who asks, repeated in the answer, 0 in what comes unasked |
//! | 1 | type |
//! | 2 | length of the body |
//! | … | body |
//! | 64 | signature over all before it; may be missing |

use bytes::{BufMut, Bytes, BytesMut};
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use thiserror::Error;

use super::key::{BlogKey, BlogPublicKey, SIGNATURE_LEN};
use super::tree::BlogHash;

const HEADER_LEN: usize = 7;
/// What UDP over IPv4 carries, less header and signature.
pub(super) const MAX_BODY_LEN: usize = 65_507 - HEADER_LEN - SIGNATURE_LEN;

/// What a datagram says. Types below 128 ask, the others answer or come unasked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BlogMessage<'a> {
    /// Opens a session, or keeps it open.
    Hello {
        /// Extensions that the sender knows, one bit each; none is in use.
        flags: u32,
        /// The sender's name, at most 255 bytes; a server may have none.
        name: &'a [u8],
    },
    /// The answer to a `Hello`; unasked, it opens the way through a NAT.
    HelloReply {
        /// As in `Hello`.
        flags: u32,
        /// As in `Hello`.
        name: &'a [u8],
    },
    /// Asks for the root of the other's tree.
    RootRequest,
    /// The root of the sender's tree.
    Root(BlogHash),
    /// Asks for a node of the other's tree.
    GetDatum(BlogHash),
    /// A node.
    Datum {
        /// What was asked for, and the SHA-256 of `value`: check that first.
        hash: BlogHash,
        /// The node.
        value: &'a [u8],
    },
    /// The sender has no such node.
    NoDatum(BlogHash),
    /// Asks a server to tell whoever is at this address that the sender cannot reach it.
    NatTraversalClient(SocketAddr),
    /// A server's word that somebody at this address cannot reach the receiver.
    NatTraversalServer(SocketAddr),
    /// What went wrong, in words for people.
    Error(&'a [u8]),
    /// A type that this edition does not have.
    Other(u8),
}

impl BlogMessage<'_> {
    /// The type's number.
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

    /// Writes a datagram, signed if there is a key. What no datagram can hold is cut.
    #[must_use]
    pub fn encode(&self, id: u32, key: Option<&BlogKey>) -> Bytes {
        let mut out = BytesMut::with_capacity(HEADER_LEN + SIGNATURE_LEN + self.size_hint());
        out.put_u32(id);
        out.put_u8(self.kind());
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
        let length = u16::try_from(out.len() - HEADER_LEN).expect("it was cut to fewer bytes");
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

/// Why a datagram is none of this protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BlogDatagramError {
    /// It ends before its header does.
    #[error("a datagram of {0} bytes has no room for a header")]
    TooShort(usize),
    /// Its body would be longer than the datagram.
    #[error("a body of {declared} bytes is announced, and {available} follow")]
    TruncatedBody {
        /// What the header says.
        declared: u16,
        /// What is there.
        available: usize,
    },
    /// Its body is none of its type.
    #[error("the body does not fit type {0}")]
    InvalidBody(u8),
}

/// A datagram that was read, and whether it is signed.
#[derive(Clone, Copy, Debug)]
pub struct BlogDatagram<'a> {
    /// Which request this is, or answers.
    pub id: u32,
    /// What it says.
    pub message: BlogMessage<'a>,
    signed: &'a [u8],
    signature: Option<&'a [u8; SIGNATURE_LEN]>,
}

impl<'a> BlogDatagram<'a> {
    /// Reads a datagram.
    ///
    /// Programs pad what they do not sign with 64 zeros or with a whole buffer of them. So 64 bytes behind the body that are not all
    /// zero are its signature, and everything else there means nothing.
    ///
    /// # Errors
    /// [`BlogDatagramError`]: drop it.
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

    /// Whether there is a signature, good or bad.
    #[must_use]
    pub const fn is_signed(&self) -> bool {
        self.signature.is_some()
    }

    /// Whether there is a signature of this key.
    #[must_use]
    pub fn is_signed_by(&self, key: &BlogPublicKey) -> bool {
        self.signature
            .is_some_and(|signature| key.verify(self.signed, signature))
    }
}

fn read(kind: u8, body: &[u8]) -> Option<BlogMessage<'_>> {
    let hash = || body.try_into().ok().map(BlogHash);
    Some(match kind {
        0 | 128 => {
            let ([a, b, c, d, length], rest) = body.split_first_chunk()?;
            let (flags, name) = (
                u32::from_be_bytes([*a, *b, *c, *d]),
                rest.get(..usize::from(*length))?,
            );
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

/// 6 bytes for IPv4, 18 for IPv6; some programs write IPv4 in the longer form.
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
