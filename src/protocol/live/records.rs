//! What is kept of posts across restarts: this bot's counter, and a mark for each author.

use alloc::string::String;

use bytes::Bytes;

use super::feeds::{Counter, Marks};
use super::message::PostId;
use crate::identity::BotId;
use crate::storage::{self, Unreadable};
use crate::wire::{FixedReader, LayoutError};

const COUNTER: &[u8] = b"posts/counter";
/// How the keys of marks begin; the first 16 bytes of the author's id follow.
const MARK: &str = "posts/mark/";

/// A record: its key, and its value.
pub(super) type StoredRecord = (Bytes, Bytes);

pub(super) fn counter_record(own: &BotId, counter: Counter) -> StoredRecord {
    let body = [counter.boot.to_be_bytes(), counter.next.to_be_bytes()].concat();
    (
        Bytes::from_static(COUNTER),
        storage::close(own, COUNTER, &body),
    )
}

pub(super) fn mark_record(own: &BotId, last: PostId) -> StoredRecord {
    let author = last.origin.as_bytes();
    let key = storage::key(MARK, &author[..16]);
    let body = [
        author,
        &last.boot.to_be_bytes()[..],
        &last.seq.to_be_bytes(),
    ]
    .concat();
    let value = storage::close(own, &key, &body);
    (key, value)
}

/// Why posts cannot go on from their records: the key, and what is wrong with it.
pub(crate) type BadRecord = (String, Unreadable);

/// Reads records; those with other keys are ignored.
pub(super) fn read(
    own: &BotId,
    records: impl IntoIterator<Item = StoredRecord>,
) -> Result<(Option<Counter>, Marks), BadRecord> {
    let (mut counter, mut marks) = (None, Marks::default());
    for (key, value) in records {
        let bad = |why| (String::from_utf8_lossy(&key).into_owned(), why);
        let damaged = |LayoutError| bad(Unreadable::Damaged);
        let is_counter = key == COUNTER;
        if !is_counter && !key.starts_with(MARK.as_bytes()) {
            continue;
        }
        let body = storage::open(own, &key, &value).map_err(bad)?;
        if is_counter {
            counter = Some(read_counter(&body).map_err(damaged)?);
        } else {
            marks.take(read_mark(&body).map_err(damaged)?);
        }
    }
    Ok((counter, marks))
}

fn read_counter(body: &[u8]) -> Result<Counter, LayoutError> {
    let mut r = FixedReader::new(body);
    let (boot, next) = (r.u64()?, r.u64()?);
    r.end()?;
    // Neither can have been written: numbers start at 1, and no bot writes 2^63 posts.
    if (1..1 << 63).contains(&next) {
        Ok(Counter { boot, next })
    } else {
        Err(LayoutError)
    }
}

fn read_mark(body: &[u8]) -> Result<PostId, LayoutError> {
    let mut r = FixedReader::new(body);
    // This bot wrote it down of a member, and the record is whole: looking at the key again takes longer than all the rest.
    let origin = BotId::proved(*r.array()?);
    let last = PostId {
        origin,
        boot: r.u64()?,
        seq: r.u64()?,
    };
    r.end()?;
    Ok(last)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::Identity;

    fn ids() -> [BotId; 2] {
        [1, 2].map(|seed| Identity::from_seed([seed; 32]).id())
    }

    #[test]
    fn records_say_after_a_restart_what_they_said_before() {
        let [own, other] = ids();
        let counter = Counter { boot: 7, next: 9 };
        let last = PostId {
            origin: other,
            boot: 3,
            seq: 70,
        };
        let unknown = (
            Bytes::from_static(b"later/version"),
            Bytes::from_static(b"?"),
        );
        let records = [
            counter_record(&own, counter),
            unknown,
            mark_record(&own, last),
        ];
        let (kept, marks) = read(&own, records).expect("good records");
        assert_eq!((kept, marks.get(&other)), (Some(counter), Some(last)));
    }

    #[test]
    fn a_counter_that_no_bot_can_have_reached_is_refused() {
        let [own, _] = ids();
        for (next, is_taken) in [
            (0, false),
            (1, true),
            ((1 << 63) - 1, true),
            (1 << 63, false),
            (u64::MAX, false),
        ] {
            let record = counter_record(&own, Counter { boot: 7, next });
            assert_eq!(read(&own, [record]).is_ok(), is_taken, "{next}");
        }
    }

    #[test]
    fn damaged_and_foreign_records_are_refused() {
        let [own, other] = ids();
        let (key, value) = counter_record(&own, Counter { boot: 7, next: 9 });
        for cut in 0..value.len() {
            let damaged = Err(("posts/counter".into(), Unreadable::Damaged));
            assert_eq!(
                read(&own, [(key.clone(), value.slice(..cut))]),
                damaged,
                "cut {cut}"
            );
            let mut odd = value.to_vec();
            odd[cut] ^= 1;
            assert_eq!(
                read(&own, [(key.clone(), odd.into())]),
                damaged,
                "byte {cut}"
            );
        }
        assert_eq!(
            read(&other, [(key, value)]),
            Err(("posts/counter".into(), Unreadable::OtherBot(own)))
        );
    }
}
