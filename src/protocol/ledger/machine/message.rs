//! Messages about the ledger, and their encoding.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::super::ids::{HeaderId, Height, Place, StatementId};
use super::pool::Digest;
use crate::wire::number::ledger::{ASK, HAVE, HERE, PART, STATEMENTS, WANT};
use crate::wire::{CborError, CborReader, CborWriter};

/// Most bytes of a message.
pub const MAX_FRAME: usize = 16 * 1024;
/// Most bytes of what a message carries, so that its frame stays below.
pub(super) const PAYLOAD: usize = MAX_FRAME - 256;
/// Most names in a list.
pub(super) const MAX_NAMES: usize = 480;

/// What is too long for one message, in parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Whole {
    /// The genesis.
    Genesis,
    /// A certificate.
    Certificate,
    /// A statement.
    Statement,
}

/// A message about the ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LedgerMessage {
    /// Where the sender stands, and a hash of what it holds.
    Here {
        /// Its newest height.
        place: Place,
        /// The first 16 bytes of the hash of the names of all statements that it holds, sorted.
        whole: Digest,
    },
    /// Asks for the certificates after a height.
    AskCertificates {
        /// The newest height that the sender has; nothing when it has no genesis yet.
        after: Option<Height>,
    },
    /// What the sender holds, for a peer that holds something else.
    Have {
        /// Names up to this one were told before; zeros at the beginning.
        above: StatementId,
        /// The next ones, sorted: as many as a message takes, or all that are left.
        names: Vec<StatementId>,
    },
    /// Asks for statements.
    Want {
        /// Their names, sorted.
        names: Vec<StatementId>,
    },
    /// Statements, whole.
    Statements(Vec<Bytes>),
    /// A part of something longer; all parts follow each other, from the first.
    Part {
        /// What it is a part of.
        whole: Whole,
        /// Its place, from 0.
        at: u16,
        /// How many there are.
        of: u16,
        /// The part.
        bytes: Bytes,
    },
}

impl LedgerMessage {
    /// Reads a message in its one encoding.
    ///
    /// # Errors
    /// [`CborError`].
    pub fn decode(bytes: &Bytes) -> Result<Self, CborError> {
        if bytes.len() > MAX_FRAME {
            return Err(CborError::OutOfRange);
        }
        let mut r = CborReader::new(bytes);
        let (items, kind) = (r.array()?, r.uint()?);
        let message = match (kind, items) {
            (HERE, 4) => Self::Here {
                place: place(&mut r)?,
                whole: *r.byte_array()?,
            },
            // 0 asks for the genesis too.
            (ASK, 2) => Self::AskCertificates {
                after: r.uint()?.checked_sub(1).map(Height),
            },
            (HAVE, 3) => Self::Have {
                above: StatementId(*r.byte_array()?),
                names: names(r.bytes()?)?,
            },
            (WANT, 2) => Self::Want {
                names: names(r.bytes()?)?,
            },
            (STATEMENTS, 2..) => {
                let statements = (1..items).map(|_| Ok(bytes.slice_ref(r.bytes()?)));
                Self::Statements(statements.collect::<Result<_, CborError>>()?)
            }
            (PART, 5) => {
                let whole = [Whole::Genesis, Whole::Certificate, Whole::Statement]
                    .get(usize::from(r.u8()?))
                    .copied();
                let whole = whole.ok_or(CborError::OutOfRange)?;
                let mut short = || u16::try_from(r.uint()?).map_err(|_| CborError::OutOfRange);
                let (at, of) = (short()?, short()?);
                let part = bytes.slice_ref(r.bytes()?);
                if at >= of || part.is_empty() {
                    return Err(CborError::OutOfRange);
                }
                Self::Part {
                    whole,
                    at,
                    of,
                    bytes: part,
                }
            }
            _ => return Err(CborError::OutOfRange),
        };
        r.end()?;
        Ok(message)
    }

    /// Writes the message at the end of `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        let mut w = CborWriter(out);
        match self {
            Self::Here { place, whole } => {
                w.array(4)
                    .uint(HERE)
                    .uint(place.height.0)
                    .bytes(&place.header.0)
                    .bytes(whole);
            }
            Self::AskCertificates { after } => {
                w.array(2)
                    .uint(ASK)
                    .uint(after.map_or(0, |height| height.0.saturating_add(1)));
            }
            Self::Have { above, names } => {
                w.array(3).uint(HAVE).bytes(&above.0).bytes(&join(names));
            }
            Self::Want { names } => {
                w.array(2).uint(WANT).bytes(&join(names));
            }
            Self::Statements(statements) => {
                w.array(1 + statements.len() as u64).uint(STATEMENTS);
                for statement in statements {
                    w.bytes(statement);
                }
            }
            Self::Part {
                whole,
                at,
                of,
                bytes,
            } => {
                w.array(5)
                    .uint(PART)
                    .uint(*whole as u64)
                    .uint((*at).into())
                    .uint((*of).into())
                    .bytes(bytes);
            }
        }
    }
}

fn place(r: &mut CborReader<'_>) -> Result<Place, CborError> {
    Ok(Place {
        height: Height(r.uint()?),
        header: HeaderId(*r.byte_array()?),
    })
}

fn names(bytes: &[u8]) -> Result<Vec<StatementId>, CborError> {
    let (names, rest) = bytes.as_chunks();
    let is_good = rest.is_empty() && names.len() <= MAX_NAMES && names.is_sorted_by(|a, b| a < b);
    if is_good {
        Ok(names.iter().copied().map(StatementId).collect())
    } else {
        Err(CborError::OutOfRange)
    }
}

fn join(names: &[StatementId]) -> Vec<u8> {
    names.iter().flat_map(|name| name.0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::MessageKind;

    #[test]
    fn messages_have_one_encoding() {
        let name = |n: u8| StatementId([n; 32]);
        let place = Place {
            height: Height(300),
            header: HeaderId([7; 32]),
        };
        let messages = [
            LedgerMessage::Here {
                place,
                whole: [4; 16],
            },
            LedgerMessage::AskCertificates { after: None },
            LedgerMessage::AskCertificates {
                after: Some(Height(0)),
            },
            LedgerMessage::Have {
                above: name(0),
                names: alloc::vec![name(1), name(2)],
            },
            LedgerMessage::Have {
                above: name(9),
                names: Vec::new(),
            },
            LedgerMessage::Want {
                names: alloc::vec![name(1), name(9)],
            },
            LedgerMessage::Statements(alloc::vec![
                Bytes::from_static(b"one"),
                Bytes::from_static(b"two")
            ]),
            LedgerMessage::Part {
                whole: Whole::Certificate,
                at: 2,
                of: 3,
                bytes: Bytes::from_static(b"part"),
            },
        ];
        for message in messages {
            let mut out = BytesMut::new();
            message.encode(&mut out);
            let bytes = out.freeze();
            assert!(MessageKind::of(&bytes) == Some(MessageKind::Ledger));
            assert_eq!(LedgerMessage::decode(&bytes), Ok(message.clone()));
            for cut in 0..bytes.len() {
                assert!(
                    LedgerMessage::decode(&bytes.slice(..cut)).is_err(),
                    "{message:?} cut at {cut}"
                );
            }
            let longer = [&bytes[..], &[0]].concat().into();
            assert!(LedgerMessage::decode(&longer).is_err());
        }
    }

    #[test]
    fn lists_out_of_order_and_empty_messages_are_refused() {
        let refused = |message: LedgerMessage| {
            let mut out = BytesMut::new();
            message.encode(&mut out);
            assert_eq!(
                LedgerMessage::decode(&out.freeze()),
                Err(CborError::OutOfRange),
                "{message:?}"
            );
        };
        let name = |n: u8| StatementId([n; 32]);
        refused(LedgerMessage::Want {
            names: alloc::vec![name(2), name(1)],
        });
        refused(LedgerMessage::Want {
            names: alloc::vec![name(2), name(2)],
        });
        refused(LedgerMessage::Want {
            names: (0..=MAX_NAMES)
                .map(|n| {
                    let mut name = name(0);
                    name.0[..8].copy_from_slice(&(n as u64).to_be_bytes());
                    name
                })
                .collect(),
        });
        refused(LedgerMessage::Statements(Vec::new()));
        refused(LedgerMessage::Part {
            whole: Whole::Statement,
            at: 3,
            of: 3,
            bytes: Bytes::from_static(b"part"),
        });
        refused(LedgerMessage::Part {
            whole: Whole::Statement,
            at: 0,
            of: 3,
            bytes: Bytes::new(),
        });
    }
}
