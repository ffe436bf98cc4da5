//! What an author forgets: it and nobody else, and for good.

use super::*;

#[test]
fn a_year_of_deletions_leaves_a_few_entries_and_all_that_holds() {
    let budget = Quota {
        entries: 100,
        bytes: 10_000,
        writes_per_hour: 1_000,
    };
    let spaces = Namespaces::default()
        .declare("notes", Rule::Own, budget)
        .expect("a good name");
    let crypto = Arc::new(ToyCrypto);
    let [mut author, mut other] = [1, 2].map(|seed| {
        let mut store = Store::new(crypto.clone(), identity(seed), community(), spaces.clone());
        store.set_members(Members::new([id(1), id(2)]));
        store
    });
    let (mut most, mut first) = (0, None);
    for day in 0..365 {
        let now = after(day * DAY);
        for key in 10 * day..10 * day + 10 {
            if key >= 90 {
                // The first ones stay for ever.
                author
                    .delete(now, "notes", &alloc::format!("{}", key - 90 + 20))
                    .expect("it is there");
            }
            author
                .write(
                    now,
                    "notes",
                    &alloc::format!("{}", key + 20),
                    inside("x"),
                    None,
                )
                .expect("there is room");
        }
        if day == 0 {
            author
                .write(now, "notes", "first", inside("x"), None)
                .expect("there is room");
        }
        author.tidy(now);
        for header in announced(&mut author) {
            first = first.or(Some(header.clone()));
            let _ = other.merge(now, &header);
        }
        assert_eq!(author.root(), other.root(), "{day}");
        most = most.max(author.len());
    }
    let now = after(365 * DAY);
    assert!(most < 180, "{most}");
    assert_eq!(
        (
            other.list(now, "notes").count(),
            text(other.get(now, "notes", Some(&id(1)), "first"))
        ),
        (91, Some("x".into()))
    );
    // Whoever brings it back.
    let first = first.expect("much was written");
    assert_eq!(
        (other.merge(now, &first), author.merge(now, &first)),
        (Verdict::Older, Verdict::Older)
    );
    check(&other);
}

#[test]
fn a_deletion_stays_as_long_as_it_hides_what_another_one_said() {
    let mut store = store(1);
    let old = said(2, T0, "topics", "a", &is("old"));
    assert_eq!(store.merge(T0, &old), Verdict::New);
    store.delete(after(1), "topics", "a").expect("it is there");
    store.tidy(after(3 * DAY));
    assert_eq!(
        (store.len(), store.get(after(3 * DAY), "topics", None, "a")),
        (2, None)
    );
    assert_eq!(
        store.merge(
            after(4 * DAY),
            &said(2, after(4 * DAY), "topics", "a", &None)
        ),
        Verdict::Replaced
    );
    store.tidy(after(5 * DAY));
    assert_eq!(store.len(), 2, "the floor, and the other one's deletion");
}

#[test]
fn floors_that_cannot_be_are_refused() {
    let mut store = store(1);
    let now = after(9 * DAY);
    let floor = EntryVersion::at(after(7 * DAY));
    let at = EntryVersion::at(now);
    for header in [
        floor_at(2, now, "notes", EntryVersion(floor.0 + (1 << 16))),
        floor_at(2, now, "nowhere", floor),
        floor_at(2, now, "floor", floor),
        floor_at(2, UnixMillis(now.0 + 11 * MINUTE), "notes", floor),
        said(2, now, "floor", "notes", &is("short")),
        said(2, now, "floor", "notes", &None),
        said_until(
            2,
            at,
            Some(after(99 * DAY)),
            "floor",
            "notes",
            &Some(number(floor.0)),
        ),
    ] {
        assert_eq!(store.merge(now, &header), Verdict::Refused, "{header:?}");
    }
    assert_eq!((store.len(), store.parked().count()), (0, 0));
    assert_eq!(
        store.merge(now, &floor_at(2, now, "notes", floor)),
        Verdict::New
    );
}

#[test]
fn a_clock_that_is_days_behind_writes_nothing_that_is_over_already() {
    let mut store = store(1);
    store
        .write(T0, "notes", "a", inside("x"), None)
        .expect("there is room");
    store.delete(T0, "notes", "a").expect("it is there");
    store.tidy(after(3 * DAY));
    assert_eq!(
        store.write(UnixMillis(T0.0 - DAY), "notes", "a", inside("x"), None),
        Err(WriteError::Clock)
    );
    assert!(
        store
            .write(after(2 * DAY), "notes", "a", inside("x"), None)
            .is_ok()
    );
}
