//! Sections 2 to 7 and 12 of the specification, as far as they define bytes and text.

use std::collections::BTreeMap;

use bech32::{Fe32, Hrp};
use ciborium::Value as Cbor;
use curve25519_dalek::edwards::CompressedEdwardsY;
use ed25519_dalek::{Signature, VerifyingKey};
use sha2::{Digest, Sha256};

use super::Misreading::*;
use super::{Reading, require};

pub(super) type Key = [u8; 32];
pub(super) type Hash = [u8; 32];
pub(super) type Checkpoint = (u64, Hash);
pub(super) type ProposalId = (u64, Hash);
pub(super) type Signatures = Vec<(u16, [u8; 64])>;

pub(super) fn hash(bytes: &[u8]) -> Hash {
    Sha256::digest(bytes).into()
}

impl Reading {
    /// The function D of section 2, applied to the concatenation of `parts`.
    pub(super) fn labelled(self, label: &str, parts: &[&[u8]]) -> Vec<u8> {
        let separator: &[u8] = if self.has(LabelWithoutZeroByte) {
            &[]
        } else {
            &[0]
        };
        [label.as_bytes(), separator, &parts.concat()].concat()
    }
}

/// L-9.
pub(super) fn verify(key: &Key, message: &[u8], signature: &[u8; 64]) -> Option<()> {
    let key = VerifyingKey::from_bytes(key).ok()?;
    key.verify_strict(message, &Signature::from_bytes(signature))
        .ok()
}

#[derive(Clone)]
pub(super) struct Rules {
    pub(super) bytes: Vec<u8>,
    pub(super) version: u16,
    pub(super) crash_model: bool,
    pub(super) early_percent: Option<u8>,
    pub(super) min_yes: Option<u16>,
    pub(super) min_available: u16,
    pub(super) remove_non_voters: bool,
}

#[derive(Clone)]
pub(super) enum Change {
    SetRole { key: Key, role: Role, name: String },
    Remove { key: Key, cutoff: u64 },
    Amend(Rules),
    Restrict { key: Key, cutoff: u64 },
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Role {
    Learner,
    Voter,
    Reader,
}

pub(super) enum Operation {
    Propose {
        stamp: u64,
        change: Change,
    },
    Vote {
        id: ProposalId,
        yes: bool,
        revision: u8,
    },
    Withdraw(ProposalId),
    Leave {
        stamp: u64,
        is_exit: bool,
    },
    Activate {
        stamp: u64,
    },
}

pub(super) struct SignedOperation<'a> {
    pub(super) author: Key,
    pub(super) operation: Operation,
    pub(super) operation_bytes: &'a [u8],
    pub(super) signature: [u8; 64],
}

pub(super) enum Transaction<'a> {
    Signed(SignedOperation<'a>),
    PeriodOver((ProposalId, &'a [u8]), Signatures),
}

pub(super) enum Body<'a> {
    Transactions(Vec<Transaction<'a>>),
    /// The voters with their encoding, the signer and the signature.
    Recovery((Vec<Key>, &'a [u8]), Key, [u8; 64]),
}

pub(super) struct Block<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) id: Hash,
    pub(super) parent: Checkpoint,
    pub(super) body: Body<'a>,
}

pub(super) struct BlockProposal<'a> {
    pub(super) round: u32,
    pub(super) valid_round: Option<u32>,
    pub(super) block: Block<'a>,
    pub(super) signature: [u8; 64],
}

pub(super) enum ConsensusMessage<'a> {
    Proposal(BlockProposal<'a>),
    Vote {
        step: u8,
        round: u32,
        value: Option<Hash>,
        voter: u16,
        signature: [u8; 64],
    },
    Polka(BlockProposal<'a>, Signatures),
}

/// A cursor over encoded bytes. Each method returns `None` if the encoding is invalid.
pub(super) struct Reader<'a> {
    pub(super) reading: Reading,
    pub(super) rest: &'a [u8],
}

impl Reading {
    /// Reads all of `bytes` with `read` (M-1).
    pub(super) fn parse<'a, T>(
        self,
        bytes: &'a [u8],
        read: impl FnOnce(&mut Reader<'a>) -> Option<T>,
    ) -> Option<T> {
        let mut reader = Reader {
            reading: self,
            rest: bytes,
        };
        let value = read(&mut reader)?;
        (reader.rest.is_empty() || self.has(TrailingBytesIgnored)).then_some(value)
    }
}

impl<'a> Reader<'a> {
    pub(super) fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.rest.split_off(..length)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    pub(super) fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_be_bytes)
    }

    fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_be_bytes)
    }

    fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    pub(super) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    pub(super) fn flag(&mut self) -> Option<bool> {
        let byte = self.u8()?;
        (byte <= 1 || self.reading.has(AnyNonZeroFlagIsTrue)).then_some(byte != 0)
    }

    pub(super) fn option<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Option<T>,
    ) -> Option<Option<T>> {
        if self.flag()? {
            read(self).map(Some)
        } else {
            Some(None)
        }
    }

    pub(super) fn list<T>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<Vec<T>> {
        (0..self.u16()?).map(|_| read(self)).collect()
    }

    fn map<K: Ord, V>(
        &mut self,
        read: impl FnMut(&mut Self) -> Option<(K, V)>,
    ) -> Option<Vec<(K, V)>> {
        let entries = self.list(read)?;
        let in_order = |a: &K, b: &K| {
            a < b
                || (a == b && self.reading.has(MapKeysMayRepeat))
                || (a > b && self.reading.has(MapsInAnyOrder))
        };
        entries
            .is_sorted_by(|a, b| in_order(&a.0, &b.0))
            .then_some(entries)
    }

    /// Returns the result of `read` together with the bytes that it consumed.
    pub(super) fn spanned<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Option<T>,
    ) -> Option<(T, &'a [u8])> {
        let start = self.rest;
        let value = read(self)?;
        Some((value, &start[..start.len() - self.rest.len()]))
    }

    /// M-3.
    pub(super) fn text(&mut self, limit: usize) -> Option<String> {
        let length = self.u16()?;
        let text = str::from_utf8(self.take(length.into())?).ok()?;
        let size = if self.reading.has(TextLimitInCharacters) {
            text.chars().count()
        } else {
            text.len()
        };
        let forbidden = |c| match c {
            '\0'..='\x1f' | '\x7f' => true,
            '\u{80}'..='\u{9f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
                !self.reading.has(OnlyAsciiControlsForbidden)
            }
            _ => false,
        };
        (size <= limit && !text.contains(forbidden)).then(|| text.to_owned())
    }

    /// M-2 and L-5.
    pub(super) fn member_key(&mut self) -> Option<Key> {
        let key = self.array()?;
        let point = CompressedEdwardsY(key).decompress()?;
        require(point.compress().0 == key && !point.is_small_order())?;
        (point.is_torsion_free() || self.reading.has(MixedOrderKeysAccepted)).then_some(key)
    }

    /// Reads a checkpoint or a proposal id, which have the same layout.
    pub(super) fn numbered_hash(&mut self) -> Option<(u64, Hash)> {
        Some((self.u64()?, self.array()?))
    }

    /// M-4.
    pub(super) fn rules(&mut self) -> Option<Rules> {
        let start = self.rest;
        let version = self.u16().filter(|version| *version >= 1)?;
        require((1_000..=366 * 86_400_000).contains(&self.u64()?))?;
        let crash_model = self.flag()?;
        let early_percent = self.option(Self::u8)?;
        let min_yes = self.option(Self::u16)?;
        let min_available = self.u16()?;
        let remove_non_voters = self.flag()?;
        require(self.u64()? >= 1 && self.u64()? >= 1)?;
        let lowest = if self.reading.has(EarlyThresholdMayBeHalf) {
            50
        } else {
            51
        };
        require(early_percent.is_none_or(|percent| (lowest..=100).contains(&percent)))?;
        require(min_yes != Some(0) && (1..=100).contains(&min_available))?;
        let bytes = start[..start.len() - self.rest.len()].to_vec();
        Some(Rules {
            bytes,
            version,
            crash_model,
            early_percent,
            min_yes,
            min_available,
            remove_non_voters,
        })
    }

    /// Reads and verifies a genesis (M-6). Returns the community id, the rules and the founders.
    pub(super) fn genesis(&mut self) -> Option<(Hash, Rules, BTreeMap<Key, String>)> {
        let ((rules, founders), draft) = self.spanned(|reader| {
            let rules = reader.rules().filter(|rules| rules.version == 1)?;
            reader.take(16)?;
            reader.text(256)?;
            Some((
                rules,
                reader.map(|reader| Some((reader.member_key()?, reader.text(32)?)))?,
            ))
        })?;
        let signatures = self.list(Self::array)?;
        require((1..=100).contains(&founders.len()))?;
        require(signatures.len() == founders.len() || self.reading.has(FounderSignaturesOptional))?;
        let community = hash(&self.reading.labelled("interbot genesis 2", &[draft]));
        let signed = self.reading.labelled("interbot founder 1", &[&community]);
        for ((key, _), signature) in founders.iter().zip(&signatures) {
            verify(key, &signed, signature)?;
        }
        Some((community, rules, founders.into_iter().collect()))
    }

    pub(super) fn role(&mut self) -> Option<Role> {
        let roles = [Role::Learner, Role::Voter, Role::Reader];
        roles.get(usize::from(self.u8()?)).copied()
    }

    fn change(&mut self) -> Option<Change> {
        Some(match self.u8()? {
            0 => Change::SetRole {
                key: self.member_key()?,
                role: self.role()?,
                name: self.text(32)?,
            },
            1 => Change::Remove {
                key: self.member_key()?,
                cutoff: self.u64()?,
            },
            2 => Change::Amend(self.rules()?),
            3 => Change::Restrict {
                key: self.member_key()?,
                cutoff: self.u64()?,
            },
            _ => return None,
        })
    }

    fn operation(&mut self) -> Option<Operation> {
        Some(match self.u8()? {
            0 => {
                let (stamp, change) = (self.u64()?, self.change()?);
                self.text(256)?;
                Operation::Propose { stamp, change }
            }
            1 => Operation::Vote {
                id: self.numbered_hash()?,
                yes: self.flag()?,
                revision: self.u8()?,
            },
            2 => Operation::Withdraw(self.numbered_hash()?),
            3 => Operation::Leave {
                stamp: self.u64()?,
                is_exit: self.flag()?,
            },
            4 => Operation::Activate { stamp: self.u64()? },
            _ => return None,
        })
    }

    pub(super) fn signed_operation(&mut self) -> Option<SignedOperation<'a>> {
        let author = self.array()?;
        let (operation, operation_bytes) = self.spanned(Self::operation)?;
        Some(SignedOperation {
            author,
            operation,
            operation_bytes,
            signature: self.array()?,
        })
    }

    fn signatures(&mut self) -> Option<Signatures> {
        self.map(|reader| Some((reader.u16()?, reader.array()?)))
    }

    fn transaction(&mut self) -> Option<Transaction<'a>> {
        Some(match self.u8()? {
            0 => Transaction::Signed(self.signed_operation()?),
            1 => Transaction::PeriodOver(self.spanned(Self::numbered_hash)?, self.signatures()?),
            _ => return None,
        })
    }

    pub(super) fn block(&mut self) -> Option<Block<'a>> {
        let ((parent, body), bytes) = self.spanned(|reader| {
            let parent = reader.numbered_hash()?;
            let body = match reader.u8()? {
                0 => Body::Transactions(reader.list(Self::transaction)?),
                1 => Body::Recovery(
                    reader.spanned(|reader| reader.list(Self::array))?,
                    reader.array()?,
                    reader.array()?,
                ),
                _ => return None,
            };
            Some((parent, body))
        })?;
        let id = hash(&self.reading.labelled("interbot block 1", &[bytes]));
        Some(Block {
            bytes,
            id,
            parent,
            body,
        })
    }

    pub(super) fn committed_block(&mut self) -> Option<(Block<'a>, Option<(u32, Signatures)>)> {
        Some((
            self.block()?,
            self.option(|reader| Some((reader.u32()?, reader.signatures()?)))?,
        ))
    }

    fn block_proposal(&mut self) -> Option<BlockProposal<'a>> {
        Some(BlockProposal {
            round: self.u32()?,
            valid_round: self.option(Self::u32)?,
            block: self.block()?,
            signature: self.array()?,
        })
    }

    pub(super) fn consensus_message(&mut self) -> Option<ConsensusMessage<'a>> {
        Some(match self.u8()? {
            0 => ConsensusMessage::Proposal(self.block_proposal()?),
            1 => ConsensusMessage::Vote {
                step: self.u8().filter(|step| (1..=2).contains(step))?,
                round: self.u32()?,
                value: self.option(Self::array)?,
                voter: self.u16()?,
                signature: self.array()?,
            },
            2 => ConsensusMessage::Polka(self.block_proposal()?, self.signatures()?),
            _ => return None,
        })
    }
}

/// Returns `Some` if `bytes` is a membership message in deterministic CBOR (section 7).
pub(super) fn check_message(reading: Reading, bytes: &[u8]) -> Option<()> {
    let message: Cbor = ciborium::from_reader(bytes).ok()?;
    let mut canonical = Vec::new();
    ciborium::into_writer(&message, &mut canonical).ok()?;
    require(canonical == bytes || reading.has(AnyCborEncoding))?;

    let uint = |value: &Cbor, min: u64, max: u64| {
        u64::try_from(value.as_integer()?)
            .ok()
            .filter(|number| (min..=max).contains(number))
    };
    let size = |value: &Cbor, min: usize, max: usize| {
        Some(value.as_bytes()?.len()).filter(|length| (min..=max).contains(length))
    };
    let batch = |value: &Cbor| {
        let sizes = value.as_array()?.iter().map(|item| size(item, 1, 16_384));
        require(sizes.sum::<Option<usize>>()? <= 16_384 || reading.has(BatchLimitPerString))
    };
    let text = |value: &Cbor, limit| {
        let length = u16::try_from(value.as_bytes()?.len()).ok()?.to_be_bytes();
        reading.parse(&[&length[..], value.as_bytes()?].concat(), |reader| {
            reader.text(limit)
        })
    };
    let (number, fields) = message.as_array()?.split_first()?;
    match (uint(number, 16, 24)?, fields) {
        (16, [height, id, round, resend]) => {
            uint(height, 0, u64::MAX)?;
            size(id, 32, 32)?;
            uint(round, 0, u32::MAX.into())?;
            uint(resend, 0, 1).map(drop)
        }
        (17, [lane, ids, complete]) => uint(lane, 0, 2)
            .and(uint(complete, 0, 1))
            .and(require(size(ids, 0, 6144)? % 24 == 0)),
        (18, [ids]) => require(size(ids, 24, 6144)? % 24 == 0),
        (19, [answered, items]) => {
            require(items.as_array()?.len() as u64 <= uint(answered, 1, 256)?).and(batch(items))
        }
        (20, [from, height, id]) => {
            uint(from, 0, u64::MAX)?;
            uint(height, 0, u64::MAX)?;
            size(id, 32, 32).map(drop)
        }
        (21, [blocks]) => batch(blocks),
        (22, [name, reason, token]) => text(name, 32)
            .and(text(reason, 256))
            .and(size(token, 16, 16))
            .map(drop),
        (23, [status, number]) => {
            require((uint(status, 0, 5)? == 2) == (uint(number, 0, u64::MAX)? > 0))
        }
        (24, [lane, count]) => uint(lane, 0, 2).and(uint(count, 1, 1024)).map(drop),
        _ => None,
    }
}

/// Returns the bytes in the text form `text`, which must have the prefix `prefix` (M-51).
pub(super) fn decode_text(reading: Reading, prefix: &str, text: &str) -> Option<Vec<u8>> {
    let digits = |bytes: &[u8]| {
        bytes
            .iter()
            .take(2)
            .take_while(|byte| byte.is_ascii_digit())
            .count()
    };
    let (mut rest, mut cleaned) = (text.as_bytes(), String::new());
    while let Some(&byte) = rest.split_off_first() {
        if byte == 3 && !reading.has(ColourDigitsKept) {
            let foreground = digits(rest);
            rest = &rest[foreground..];
            if let [b',', tail @ ..] = rest
                && (foreground > 0 || reading.has(BackgroundWithoutForeground))
            {
                rest = &tail[digits(tail)..];
            }
        } else if byte.is_ascii_alphanumeric() {
            cleaned.push(byte.to_ascii_lowercase().into());
        }
    }
    let data = cleaned.strip_prefix(prefix)?.strip_prefix('1')?;
    let groups: Vec<Fe32> = data
        .chars()
        .map(|c| Fe32::from_char(c).ok())
        .collect::<Option<_>>()?;

    let mut checksum = bech32::primitives::checksum::Engine::<bech32::Bech32m>::new();
    checksum.input_hrp(Hrp::parse(prefix).ok()?);
    for &group in &groups {
        checksum.input_fe(group);
    }
    require(
        *checksum.residue()
            == if reading.has(OriginalBech32Checksum) {
                1
            } else {
                0x2bc8_30a3
            },
    )?;

    let (mut bytes, mut buffer, mut bits) = (Vec::new(), 0_u32, 0);
    for group in &groups[..groups.len().checked_sub(6)?] {
        (buffer, bits) = (buffer << 5 | u32::from(group.to_u8()), bits + 5);
        if bits >= 8 {
            bits -= 8;
            bytes.push((buffer >> bits) as u8);
            buffer &= (1 << bits) - 1;
        }
    }
    ((bits < 5 && buffer == 0) || reading.has(PaddingIgnored)).then_some(bytes)
}
