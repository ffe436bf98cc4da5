//! Months in a community whose members come and go: what was written last is there for everybody, and what was deleted stays deleted.

use alloc::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

/// What a member does in a day.
#[derive(Clone, Debug)]
enum Deed {
    Write(u8, &'static str, u8, u8),
    Delete(u8, &'static str, u8),
    /// It is a member no more.
    Leave(u8),
}

/// How far their clocks are off, in minutes.
const SKEW: [i64; 4] = [0, 4, -4, 5];

/// Who is there, and what happens.
type Day = (u8, Vec<Deed>);

fn deed() -> impl Strategy<Value = Deed> {
    let (who, key) = (0..4_u8, 0..3_u8);
    let namespace = prop_oneof![Just("notes"), Just("topics")];
    prop_oneof![
        5 => (who.clone(), namespace.clone(), key.clone(), 0..200_u8)
            .prop_map(|(who, namespace, key, what)| Deed::Write(who, namespace, key, what)),
        4 => (who.clone(), namespace, key).prop_map(|(who, namespace, key)| Deed::Delete(who, namespace, key)),
        1 => who.prop_map(Deed::Leave),
    ]
}

/// Days on which somebody is there; who is away is so for some time.
fn days(most: usize) -> impl Strategy<Value = Vec<Day>> {
    let spell = (1..most, 0..16_u8, vec(vec(deed(), 0..3), most));
    vec(spell, 1..6).prop_map(|spells| {
        let spells = spells.into_iter().flat_map(|(days, there, deeds)| {
            deeds
                .into_iter()
                .take(days)
                .map(move |deeds| (there, deeds))
        });
        spells.collect()
    })
}

/// What somebody's clock says.
fn clock(now: UnixMillis, who: usize) -> UnixMillis {
    UnixMillis(now.0.saturating_add_signed(SKEW[who] * MINUTE as i64))
}

struct StoreTown {
    stores: Vec<Store>,
    now: UnixMillis,
    members: Members,
    /// Everything that was ever signed.
    said: Vec<EntryHeader>,
}

impl StoreTown {
    fn new() -> Self {
        let crypto = Arc::new(ToyCrypto);
        let stores = (1..=4)
            .map(|seed| store_with(seed, crypto.clone(), &[1, 2, 3, 4]))
            .collect();
        Self {
            stores,
            now: T0,
            members: Members::new([1, 2, 3, 4].map(id)),
            said: Vec::new(),
        }
    }

    fn act(&mut self, deed: &Deed) {
        self.now.0 += MINUTE;
        let (Deed::Write(who, ..) | Deed::Delete(who, ..) | Deed::Leave(who)) = deed;
        let who = usize::from(*who);
        let (now, store) = (clock(self.now, who), &mut self.stores[who]);
        let result = match deed {
            Deed::Write(_, namespace, key, what) => store.write(
                now,
                namespace,
                &alloc::format!("key {key}"),
                inside(&alloc::format!("{what}")),
                None,
            ),
            Deed::Delete(_, namespace, key) => {
                store.delete(now, namespace, &alloc::format!("key {key}"))
            }
            Deed::Leave(_) => return self.leave(who),
        };
        if let Err(error) = result {
            assert!(
                matches!(error, WriteError::Nothing | WriteError::NotAMember),
                "{error:?}"
            );
        }
        self.said.extend(announced(store));
    }

    /// One of them may go. It knows at once, the others when they meet again.
    fn leave(&mut self, who: usize) {
        if self.members.current().count() == 4 {
            let others = (1..=4).filter(|seed| usize::from(*seed) != who + 1).map(id);
            self.members = Members::new(others).with_former(id(who as u8 + 1), self.now);
            self.stores[who].set_members(self.members.clone());
        }
    }

    /// Everybody who is there gives the others all that it has.
    fn meet(&mut self, there: u8) {
        let there: Vec<usize> = (0..4).filter(|who| there & 1 << who != 0).collect();
        there
            .iter()
            .for_each(|who| self.stores[*who].set_members(self.members.clone()));
        for _ in 0..2 {
            for (from, to) in there
                .iter()
                .flat_map(|from| there.iter().map(|to| (*from, *to)))
            {
                let now = clock(self.now, to);
                for header in headers(&self.stores[from]) {
                    let _ = self.stores[to].merge(now, &header);
                }
            }
        }
        assert!(
            there
                .windows(2)
                .all(|two| headers(&self.stores[two[0]]) == headers(&self.stores[two[1]]))
        );
    }

    fn live(&mut self, days: &[Day]) {
        for (there, deeds) in days {
            self.now.0 += DAY / 2;
            // Of shared keys it can be forgotten that they were deleted before one says that it wrote there earlier, where most did not hear
            // of it: nobody meant that word.
            let is_there = |who: &u8| there & 1 << who != 0;
            let are_most = there.count_ones() > 2;
            let deeds = deeds.iter().filter(|deed| match deed {
                Deed::Write(who, "topics", ..) | Deed::Delete(who, "topics", _) => {
                    are_most && is_there(who)
                }
                _ => true,
            });
            deeds.for_each(|deed| self.act(deed));
            self.now.0 += DAY / 2;
            self.meet(*there);
            let is_member =
                |who: &usize| self.members.standing(&id(*who as u8 + 1)) == MemberStanding::Member;
            let who: Vec<usize> = (0..4)
                .filter(|who| is_there(&(*who as u8)) && is_member(who))
                .collect();
            if 2 * who.len() > self.members.current().count() {
                who.iter()
                    .for_each(|who| self.stores[*who].tidy(clock(self.now, *who)));
            }
        }
    }

    /// What everybody ought to read: of each key the newest word.
    fn truth(&self) -> BTreeMap<(Option<BotId>, String), String> {
        let mut newest: BTreeMap<(Option<BotId>, String), &EntryHeader> = BTreeMap::new();
        for header in self
            .said
            .iter()
            .filter(|header| header.namespace() != "floor")
        {
            let owner = (header.namespace() == "notes").then(|| header.author());
            let place = newest.entry((owner, header.key().into())).or_insert(header);
            if (place.since(), place.author()) < (header.since(), header.author()) {
                *place = header;
            }
        }
        let read = |header: &EntryHeader| match header.value()? {
            Value::Inside(bytes) => Some(String::from_utf8(bytes.to_vec()).expect("text")),
            Value::Outside { .. } => None,
        };
        newest
            .into_iter()
            .filter_map(|(place, header)| Some((place, read(header)?)))
            .collect()
    }

    fn read(&self, who: usize) -> BTreeMap<(Option<BotId>, String), String> {
        let of = |namespace| {
            self.stores[who]
                .list(clock(self.now, who), namespace)
                .map(|(owner, key, reading)| {
                    ((owner, key.into()), text(Some(reading)).expect("a value"))
                })
        };
        of("notes").chain(of("topics")).collect()
    }
}

proptest! {
    #[test]
    fn what_was_written_last_is_there_for_all_and_what_was_deleted_stays_so(days in days(12)) {
        let mut town = StoreTown::new();
        town.live(&days);
        // Everybody comes back, and one brings all that was ever said.
        town.meet(15);
        for (header, store) in town.said.iter().flat_map(|header| (0..4).map(move |store| (header, store))) {
            let _ = town.stores[store].merge(clock(town.now, store), header);
        }
        town.meet(15);
        let truth = town.truth();
        for who in 0..4 {
            prop_assert_eq!(town.read(who), truth.clone(), "{}", who);
            check(&town.stores[who]);
        }
    }
}
