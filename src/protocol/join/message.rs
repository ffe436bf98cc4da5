//! Messages between an applicant and its inviter, besides those of the ledger.

use bytes::{Bytes, BytesMut};

use super::tokens::Token;
use crate::protocol::ledger::{Application, StatementId};
use crate::wire::number::{apply::APPLY, receipt::RECEIPT};
use crate::wire::{CborError, CborReader, CborWriter};

/// A message on an applicant's link.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JoinMessage {
    /// From the applicant: asks the member to ask the others.
    Apply {
        /// Made for this member.
        application: Application,
        /// Of the invitation.
        token: Token,
    },
    /// From the member: how the application stands. Said after each Apply, and whenever it changes.
    Receipt(Receipt),
}

/// How an application stands at the member that it was made for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Receipt {
    /// The invitation is used, over, or not of this member: its owner has to decide whether to ask
    /// the others.
    Waiting,
    /// The others are asked.
    Asked(StatementId),
    /// The member's owner does not ask for it.
    Declined,
    /// The member has another question open, and will ask; or too many wait: apply again later.
    Later,
}

const WAITING: u64 = 0;
const ASKED: u64 = 1;
const DECLINED: u64 = 2;
const LATER: u64 = 3;

impl JoinMessage {
    /// Reads a message in its one encoding.
    ///
    /// # Errors
    /// [`CborError`].
    pub fn decode(bytes: &Bytes) -> Result<Self, CborError> {
        let mut r = CborReader::new(bytes);
        let (items, kind) = (r.array()?, r.uint()?);
        let message = match (kind, items) {
            (APPLY, 3) => {
                let application =
                    Application::from_bytes(r.bytes()?).map_err(|_| CborError::OutOfRange)?;
                Self::Apply {
                    application,
                    token: Token::from_bytes(*r.byte_array()?),
                }
            }
            (RECEIPT, 3) => {
                let (state, question) = (r.uint()?, r.bytes()?);
                let question = match question {
                    [] => None,
                    bytes => Some(StatementId(
                        bytes.try_into().map_err(|_| CborError::OutOfRange)?,
                    )),
                };
                Self::Receipt(match (state, question) {
                    (WAITING, None) => Receipt::Waiting,
                    (ASKED, Some(question)) => Receipt::Asked(question),
                    (DECLINED, None) => Receipt::Declined,
                    (LATER, None) => Receipt::Later,
                    _ => return Err(CborError::OutOfRange),
                })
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
            Self::Apply { application, token } => {
                w.array(3)
                    .uint(APPLY)
                    .bytes(&application.to_bytes())
                    .bytes(token.as_bytes());
            }
            Self::Receipt(receipt) => {
                let (state, question) = match receipt {
                    Receipt::Waiting => (WAITING, None),
                    Receipt::Asked(question) => (ASKED, Some(question)),
                    Receipt::Declined => (DECLINED, None),
                    Receipt::Later => (LATER, None),
                };
                w.array(3)
                    .uint(RECEIPT)
                    .uint(state)
                    .bytes(question.map_or(&[][..], |question| &question.0[..]));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crypto::{CryptoProvider, RustCrypto};
    use crate::identity::{CommunityId, Identity};
    use crate::wire::MessageKind;

    #[test]
    fn messages_have_one_encoding() {
        let [ann, bob] = [1, 2].map(|seed| Identity::from_seed([seed; 32]));
        let community = CommunityId::from_name("test");
        let words = Bytes::from_static(b"let me in");
        let application = Application::new(
            &community,
            ann.id(),
            bob.id(),
            words,
            &*RustCrypto.signer(ann.seed()),
        );
        let question = StatementId([4; 32]);
        let messages = [
            JoinMessage::Apply {
                application,
                token: Token::from_bytes([5; 16]),
            },
            JoinMessage::Receipt(Receipt::Waiting),
            JoinMessage::Receipt(Receipt::Asked(question)),
            JoinMessage::Receipt(Receipt::Declined),
            JoinMessage::Receipt(Receipt::Later),
        ];
        for message in messages {
            let mut out = BytesMut::new();
            message.encode(&mut out);
            let bytes = out.freeze();
            assert!(matches!(
                MessageKind::of(&bytes),
                Some(MessageKind::Apply | MessageKind::Receipt)
            ));
            assert_eq!(JoinMessage::decode(&bytes), Ok(message));
            assert!((0..bytes.len()).all(|cut| JoinMessage::decode(&bytes.slice(..cut)).is_err()));
            assert!(JoinMessage::decode(&[&bytes[..], &[0]].concat().into()).is_err());
        }
    }

    #[test]
    fn a_receipt_without_its_question_or_with_one_too_many_is_refused() {
        for (state, question) in [
            (ASKED, &[][..]),
            (ASKED, &[1; 31]),
            (WAITING, &[1; 32]),
            (4, &[]),
        ] {
            let mut out = BytesMut::new();
            CborWriter(&mut out)
                .array(3)
                .uint(RECEIPT)
                .uint(state)
                .bytes(question);
            assert_eq!(
                JoinMessage::decode(&out.freeze()),
                Err(CborError::OutOfRange),
                "state {state}"
            );
        }
    }
}
