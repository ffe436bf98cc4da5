//! `Arbitrary` for [`Input`], and for the types inside inputs and requests.
//!
//! Ids are mostly drawn from a small range, so that they name objects which exist.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use arbitrary::{Arbitrary, Result, Unstructured};
use bytes::Bytes;
use serde_json::Value;

use crate::api::{
    Allow, Checkpoint, Choice, FaultModel, InvitedRole, Json, MemberRole, MergeKind, NamedBot,
    RequestId, Rules, Warning, WarningKind, WriteMode,
};
use crate::identity::BotId;
use crate::node::{Input, LinkId, PersistId};
use crate::protocol::link::ChannelBinding;
use crate::protocol::membership::BlockId;
use crate::sim::Network;
use crate::storage::BLOB_PREFIX;
use crate::time::{Instant, Now, UnixMillis};

/// The maximum nesting of a generated JSON value.
const MAX_JSON_DEPTH: u8 = 4;

/// Implements `Arbitrary` for each type with the expression that follows it.
macro_rules! generators {
    ($($type:ty => |$u:ident| $value:expr;)*) => {$(
        impl<'a> Arbitrary<'a> for $type {
            fn arbitrary($u: &mut Unstructured<'a>) -> Result<Self> {
                Ok($value)
            }
        }
    )*};
}

generators! {
    LinkId => |u| Self(number(u)?);
    PersistId => |u| Self(number(u)?);
    RequestId => |u| Self(number(u)?);
    // The first bots of a simulation.
    BotId => |u| Network::identity_of(u.int_in_range(0..=3)?).id();
    NamedBot => |u| Self { id: u.arbitrary()?, name: u.arbitrary()? };
    Instant => |u| Self::from_nanos(time(u, 0, 10_000_000)?);
    UnixMillis => |u| Self(time(u, Network::START_TIME.0, 10)?);
    Now => |u| Self { instant: u.arbitrary()?, wall: u.arbitrary()? };
    ChannelBinding => |u| u.arbitrary::<Option<_>>()?.map_or(Self::None, Self::TlsExporter);
    Checkpoint => |u| Self { height: number(u)?, id: BlockId(u.arbitrary()?) };
    Choice => |u| *u.choose(&[Self::Yes, Self::No])?;
    MemberRole => |u| *u.choose(&[Self::Voter, Self::Learner, Self::Reader])?;
    InvitedRole => |u| *u.choose(&[Self::Voter, Self::Learner, Self::Reader, Self::Rejoin])?;
    FaultModel => |u| *u.choose(&[Self::Byzantine, Self::Crash])?;
    MergeKind => |u| *u.choose(&[Self::LastWriterWins, Self::PerAuthor, Self::Counter])?;
    WriteMode => |u| {
        *u.choose(&[Self::Overwrite, Self::SkipExisting, Self::SkipExistingAndDeleted])?
    };
    Allow => |u| match u.int_in_range(0..=3)? {
        0 => Self::Members,
        1 => Self::Voters,
        2 => Self::Readers,
        _ => Self::Only(u.arbitrary()?),
    };
    Json => |u| match u.int_in_range(0..=7)? {
        0..=4 => Self::from_raw(format!("{}", json_value(u, MAX_JSON_DEPTH)?)),
        5 | 6 => Self::from_raw(bytes(u)?),
        // Long enough to be a blob, or to exceed a size limit.
        _ => Self::from_raw(format!("{:?}", "x".repeat(u.int_in_range(0..=70_000)?))),
    };
    Rules => |u| rules(u)?;
    Input => |u| input(u)?;
}

/// Returns an input of any kind.
fn input(u: &mut Unstructured<'_>) -> Result<Input> {
    Ok(match u.int_in_range(0..=14)? {
        0 => Input::Timeout,
        1 => Input::Accepted(u.arbitrary()?),
        2 => Input::Dialled(u.arbitrary()?, u.arbitrary()?),
        3 => Input::Bytes(u.arbitrary()?, bytes(u)?),
        4 => Input::Written(
            u.arbitrary()?,
            usize::try_from(number(u)?).unwrap_or(usize::MAX),
        ),
        5 => Input::Disconnected(u.arbitrary()?),
        6 => Input::Failed(u.arbitrary()?, u.arbitrary()?),
        7 => Input::Persisted(u.arbitrary()?),
        8 => {
            // The node loads only keys with `BLOB_PREFIX`, which a fuzzer would rarely guess. The
            // empty prefix yields answers to loads that the node cannot have asked for.
            let key = [u.choose(&[BLOB_PREFIX, ""])?.as_bytes(), u.arbitrary()?].concat();
            let value: Option<Vec<u8>> = u.arbitrary()?;
            Input::Loaded(key.into(), value.map(Bytes::from))
        }
        9 => Input::Warning(Warning {
            // The node only passes a warning on to its subscribers, so two kinds are enough.
            kind: *u.choose(&[WarningKind::StorageCorrupted, WarningKind::Network])?,
            member: u.arbitrary()?,
            message: u.arbitrary()?,
        }),
        10 => Input::Request(u.arbitrary()?),
        11 => Input::Unsupported(u.arbitrary()?, u.arbitrary()?),
        12 => {
            let path = crate::node::LinkPath {
                transport: u.arbitrary()?,
                address: u.arbitrary()?,
                is_relayed: u.arbitrary()?,
                round_trip: u.arbitrary()?,
            };
            Input::Path(u.arbitrary()?, path)
        }
        13 => Input::Flush,
        _ => Input::ShutDown,
    })
}

/// Returns the default rules with some fields changed, because arbitrary ones are rarely valid.
fn rules(u: &mut Unstructured<'_>) -> Result<Rules> {
    let mut rules = Rules::default();
    for _ in 0..u.int_in_range(0..=4)? {
        match u.int_in_range(0..=8)? {
            0 => rules.voting_period = core::time::Duration::from_secs(number(u)?),
            1 => rules.fault_model = u.arbitrary()?,
            2 => rules.early_threshold = u.arbitrary()?,
            3 => rules.min_yes = u.arbitrary()?,
            4 => rules.min_available = u.arbitrary()?,
            5 => rules.remove_non_voters = u.arbitrary()?,
            6 => rules.max_entries = number(u)?,
            7 => rules.protocol_version = u.int_in_range(0..=2)?,
            _ => rules.max_bytes = number(u)?,
        }
    }
    Ok(rules)
}

/// Generates a `u64` that is biased towards small values and values near the maximum.
pub(super) fn number(u: &mut Unstructured<'_>) -> Result<u64> {
    Ok(match u.int_in_range(0..=7)? {
        0..=3 => u.int_in_range(0..=7)?,
        4 | 5 => u.int_in_range(0..=255)?,
        6 => u64::MAX - u.int_in_range(0..=255)?,
        _ => u.arbitrary()?,
    })
}

/// Returns a time that is up to 65,535 `tick`s after `origin`, or an extreme one.
fn time(u: &mut Unstructured<'_>, origin: u64, tick: u64) -> Result<u64> {
    if u.ratio(3, 4)? {
        Ok(origin + tick * u64::from(u.arbitrary::<u16>()?))
    } else {
        number(u)
    }
}

fn bytes(u: &mut Unstructured<'_>) -> Result<Bytes> {
    u.arbitrary().map(Bytes::copy_from_slice)
}

/// Returns a text. Arbitrary bytes are rarely UTF-8, and would yield little more than short ASCII.
pub(super) fn text(u: &mut Unstructured<'_>) -> Result<String> {
    const PIECES: [&str; 10] = ["é", "茶", "🍵", "İ", "a ", " ", "\r\n", "\0", "-1", "x"];
    if u.ratio(1, 4)? {
        return u.arbitrary();
    }
    // The offset varies the positions at which characters start.
    let offset = u.int_in_range(0..=3)?;
    let piece = u.choose(&PIECES)?;
    Ok("x".repeat(offset) + &piece.repeat(*u.choose(&[0, 1, 2, 16, 300])?))
}

/// Returns a JSON value with at most `depth` levels of arrays and objects, so 0 yields a scalar.
pub(super) fn json_value(u: &mut Unstructured<'_>, depth: u8) -> Result<Value> {
    let items = |u: &mut Unstructured<'_>| -> Result<Vec<Value>> {
        (0..u.int_in_range(0..=4)?)
            .map(|_| json_value(u, depth - 1))
            .collect()
    };
    Ok(match u.int_in_range(0..=if depth == 0 { 6 } else { 8 })? {
        0 => Value::Null,
        1 => u.arbitrary::<bool>()?.into(),
        2 => number(u)?.into(),
        3 => u.arbitrary::<i64>()?.into(),
        4 => u.arbitrary::<f64>()?.into(),
        5 | 6 => text(u)?.into(),
        7 => items(u)?.into(),
        _ => {
            let values = items(u)?;
            let field = |value| Ok((u.arbitrary::<String>()?, value));
            values.into_iter().map(field).collect::<Result<_>>()?
        }
    })
}
