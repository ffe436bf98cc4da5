//! Property test over months of churn and absences with garbage collection: no write is lost and no
//! deleted value is resurrected.

use alloc::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

/// A randomly generated test operation. The first field is the index of the member that performs
/// it.
#[derive(Clone, Debug)]
enum Operation {
    Write(u8, Namespace, u8, u8),
    Delete(u8, Namespace, u8),
    /// A test operation in which the simulated member with this index leaves the community.
    Leave(u8),
}

/// A quota so small that members often have to collect garbage early.
const CHURN_QUOTA: Quota = Quota::new(2, 1 << 20);

/// The wall-clock skew of each simulated member, in minutes.
const SKEW: [i64; 4] = [0, 4, -4, 5];

/// Two simulated days: a bit mask of the members that are online, and the operations that they
/// perform.
type Day = (u8, Vec<Operation>);

fn any_operation() -> impl Strategy<Value = Operation> {
    let (bot, key) = (0..4_u8, 0..4_u8);
    let namespace = prop_oneof![1 => Just(NOTES), 3 => Just(TOPICS)];
    prop_oneof![
        5 => (bot.clone(), namespace.clone(), key.clone(), 0..200_u8)
            .prop_map(|(bot, namespace, key, value)| Operation::Write(bot, namespace, key, value)),
        4 => (bot.clone(), namespace, key)
            .prop_map(|(bot, namespace, key)| Operation::Delete(bot, namespace, key)),
        1 => bot.prop_map(Operation::Leave),
    ]
}

/// Generates a schedule of simulated days, in periods of fewer than `max` days during which the
/// same members are online.
fn days(max: usize) -> impl Strategy<Value = Vec<Day>> {
    let period = (1..max, 0..16_u8, vec(vec(any_operation(), 0..6), max));
    vec(period, 1..6).prop_map(|periods| {
        let periods = periods.into_iter().flat_map(|(days, online, operations)| {
            operations
                .into_iter()
                .take(days)
                .map(move |operations| (online, operations))
        });
        periods.collect()
    })
}

/// Returns what the skewed wall clock of the simulated member `bot` shows at the true time `now`.
fn clock(now: UnixMillis, bot: usize) -> UnixMillis {
    UnixMillis(now.0.saturating_add_signed(SKEW[bot] * MINUTE as i64))
}

struct StoreGroup {
    stores: Vec<EntryStore>,
    now: UnixMillis,
    policy: DataPolicy,
    /// Every entry that any simulated member has written, from which the expected values are
    /// computed.
    history: Vec<SignedEntry>,
}

impl StoreGroup {
    fn new() -> Self {
        let crypto = Arc::new(InsecureCrypto);
        let mut stores: Vec<EntryStore> = (1..=4)
            .map(|seed| store_with(seed, crypto.clone(), &[1, 2, 3, 4]))
            .collect();
        for store in &mut stores {
            set_quota(store, CHURN_QUOTA);
        }
        Self {
            stores,
            now: T0,
            policy: DataPolicy {
                quota: CHURN_QUOTA,
                ..policy(&[1, 2, 3, 4])
            },
            history: Vec::new(),
        }
    }

    fn apply(&mut self, operation: &Operation) {
        self.now.0 += MINUTE;
        let (Operation::Write(bot, ..) | Operation::Delete(bot, ..) | Operation::Leave(bot)) =
            operation;
        let bot = usize::from(*bot);
        let (now, store) = (clock(self.now, bot), &mut self.stores[bot]);
        let result = match operation {
            Operation::Write(_, namespace, key, value) => store.write(
                now,
                *namespace,
                &alloc::format!("key {key}"),
                inline(&alloc::format!("{value}")),
                None,
            ),
            Operation::Delete(_, namespace, key) => {
                store.delete(now, *namespace, &alloc::format!("key {key}"))
            }
            Operation::Leave(_) => return self.leave(bot),
        };
        if let Err(error) = result {
            assert!(
                matches!(
                    error,
                    WriteError::NotFound
                        | WriteError::NotAMember
                        | WriteError::EntryQuotaExceeded(_)
                        | WriteError::GarbageLimitExceeded
                ),
                "{error:?}"
            );
        }
        self.history.extend(announced(store));
    }

    /// Removes a member from the simulated community, at most once per test run. The others learn
    /// of it when they next exchange entries.
    fn leave(&mut self, bot: usize) {
        if self.policy.members.len() == 4 {
            let id = id(bot as u8 + 1);
            self.policy.members.remove(&id);
            self.policy.former_members.insert(id, None);
            self.stores[bot].set_policy(clock(self.now, bot), self.policy.clone());
        }
    }

    /// Simulates a full sync, in which the members in the bit mask `online` exchange all their
    /// entries.
    fn exchange_all(&mut self, online: u8) {
        let online: Vec<usize> = (0..4).filter(|bot| online & 1 << bot != 0).collect();
        for bot in &online {
            self.stores[*bot].set_policy(clock(self.now, *bot), self.policy.clone());
        }
        for _ in 0..2 {
            for (from, to) in online
                .iter()
                .flat_map(|from| online.iter().map(|to| (*from, *to)))
            {
                let now = clock(self.now, to);
                for signed in stored_entries(&self.stores[from]) {
                    let _ = self.stores[to].merge(now, &signed);
                }
            }
        }
        assert!(online.windows(2).all(
            |two| stored_entries(&self.stores[two[0]]) == stored_entries(&self.stores[two[1]])
        ));
    }

    fn run(&mut self, days: &[Day]) {
        for (online, operations) in days {
            self.now.0 += DAY;
            // Nobody waits for the acknowledgement of a former member (E-12), so a member leaves
            // only
            // while it can hand its writes to a majority.
            let is_online = |bot: &u8| online & 1 << bot != 0;
            let has_majority = online.count_ones() > 2;
            let operations = operations.iter().filter(|operation| match operation {
                Operation::Leave(bot) => has_majority && is_online(bot),
                _ => true,
            });
            for operation in operations {
                self.apply(operation);
            }
            self.now.0 += DAY;
            self.exchange_all(*online);
            let is_member = |bot: &usize| self.policy.members.contains(&id(*bot as u8 + 1));
            let online_members: Vec<usize> = (0..4)
                .filter(|bot| is_online(&(*bot as u8)) && is_member(bot))
                .collect();
            if 2 * online_members.len() > self.policy.members.len() {
                for bot in online_members {
                    collect(&mut self.stores[bot], clock(self.now, bot));
                }
            }
        }
    }

    /// Returns the values that every member should read: the last write to each key.
    fn expected_values(&self) -> BTreeMap<(Option<BotId>, String), String> {
        let mut newest: BTreeMap<(Option<BotId>, String), &SignedEntry> = BTreeMap::new();
        for signed in self
            .history
            .iter()
            .filter(|signed| signed.namespace() != Namespace::GC)
        {
            let author = (signed.namespace() == NOTES).then(|| signed.author());
            let winner = newest
                .entry((author, signed.key().into()))
                .or_insert(signed);
            if (winner.since(), winner.author()) < (signed.since(), signed.author()) {
                *winner = signed;
            }
        }
        let read = |signed: &SignedEntry| match signed.value()? {
            Value::Inline(bytes) => Some(String::from_utf8(bytes.to_vec()).expect("valid UTF-8")),
            Value::Blob { .. } => None,
        };
        newest
            .into_iter()
            .filter_map(|(key, signed)| Some((key, read(signed)?)))
            .collect()
    }

    fn read(&self, bot: usize) -> BTreeMap<(Option<BotId>, String), String> {
        let of = |namespace| {
            self.stores[bot]
                .scan(clock(self.now, bot), namespace, "", None)
                .map(|item| ((item.author, item.key.into()), value_text(item.value)))
        };
        of(NOTES).chain(of(TOPICS)).collect()
    }
}

proptest! {
    #[test]
    fn churn_loses_no_writes_and_resurrects_no_deletions(days in days(12)) {
        let mut group = StoreGroup::new();
        group.run(&days);
        // All members come online, and every entry ever written is replayed to them.
        group.exchange_all(15);
        for (signed, store) in group
            .history
            .iter()
            .flat_map(|signed| (0..4).map(move |store| (signed, store)))
        {
            let _ = group.stores[store].merge(clock(group.now, store), signed);
        }
        group.exchange_all(15);
        let expected = group.expected_values();
        for bot in 0..4 {
            prop_assert_eq!(group.read(bot), expected.clone(), "{}", bot);
            assert_consistent(&group.stores[bot]);
        }
    }
}
