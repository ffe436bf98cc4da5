//! A reference model of shared data: it knows which values must be there in the end.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::checks::{Check, Failure};
use super::network::{BotRef, Network};
use crate::node::Event;
use crate::protocol::data::store::WriteError;
use crate::protocol::data::{DataEvent, EntryVersion, Namespaces, Quota, Rule, Value, ValueHash};
use crate::time::UnixMillis;

/// For the disk, and a neighbour.
const LOADING: Duration = Duration::from_secs(60);

/// A key of what a scenario's bots share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Key {
    /// Of its own, which the others read.
    Own(u32),
    /// Of everybody, where the newest word holds.
    Shared(u32),
}

impl Key {
    const fn namespace(self) -> &'static str {
        if matches!(self, Self::Own(_)) {
            "own"
        } else {
            "all"
        }
    }

    fn name(self) -> String {
        let (Self::Own(number) | Self::Shared(number)) = self;
        format!("key {number}")
    }
}

pub(super) fn namespaces() -> Namespaces {
    let own = Namespaces::default().declare("own", Rule::Own, Quota::default());
    own.and_then(|own| own.declare("all", Rule::Shared, Quota::default()))
        .expect("two good names")
}

/// A key, and whose it is where each has its own.
type ValuePlace = (Option<usize>, Key);

/// One thing that somebody said, by its number.
type Word = usize;

struct Written {
    author: usize,
    place: ValuePlace,
    /// Nothing when it was deleted.
    value: Option<Value>,
    version: EntryVersion,
    /// What its author knew when it said this, and so put an end to.
    ended: BTreeSet<Word>,
}

/// What an honest bot's disk is known to have.
#[derive(Clone, Default)]
struct Disk {
    held: BTreeSet<Word>,
    /// Its own last word under each key.
    last: BTreeMap<Key, Word>,
}

/// Everything that was said, and where it is.
#[derive(Default)]
pub(super) struct Values {
    said: Vec<Written>,
    by_place: BTreeMap<ValuePlace, Vec<Word>>,
    disks: BTreeMap<usize, Disk>,
    copies: BTreeMap<usize, Disk>,
    pub(super) failures: Vec<Failure>,
}

impl Values {
    /// A bot puts another value under a key, or deletes what is there.
    pub(super) fn write(&mut self, net: &mut Network, bot: usize, key: Key, bytes: Option<usize>) {
        let place = (matches!(key, Key::Own(_)).then_some(bot), key);
        let known = self.read(net, bot, place).ok().flatten();
        let last = self
            .disks
            .get(&bot)
            .and_then(|disk| disk.last.get(&key))
            .copied();
        let text = bytes.map(|bytes| format!("{:<bytes$}", self.said.len()));
        let done = net.with(BotRef(bot), |node, now| match &text {
            Some(text) => node.put(now, key.namespace(), &key.name(), text.clone(), None),
            None => node.delete(now, key.namespace(), &key.name()),
        });
        match done {
            Ok(()) => {}
            // It says so itself while its clock is wrong.
            Err(WriteError::Nothing | WriteError::Clock) => return,
            Err(error) => {
                return self.fail(
                    net,
                    Check::Kept,
                    bot,
                    format!("it may not write {place:?}: {error}"),
                );
            }
        }
        let ended = [known, last].into_iter().flatten();
        let ended = ended
            .flat_map(|word| self.said[word].ended.iter().copied().chain([word]))
            .collect();
        let version = self.own_version(net, bot, key).unwrap_or_default();
        let value = text.and_then(|text| Value::of(text.as_bytes()));
        let word = self.said.len();
        self.said.push(Written {
            author: bot,
            place,
            value,
            version,
            ended,
        });
        self.by_place.entry(place).or_default().push(word);
        self.disks.entry(bot).or_default().last.insert(key, word);
    }

    /// Of what a bot itself says under a key; nothing when the write was the last thing that it did.
    fn own_version(&self, net: &Network, bot: usize, key: Key) -> Option<EntryVersion> {
        let (own, node) = (
            net.id(BotRef(bot)),
            Some(BotRef(bot))
                .filter(|bot| net.is_up(*bot))
                .map(|bot| net.node(bot))?,
        );
        let why = node
            .data()?
            .why(UnixMillis(0), key.namespace(), Some(&own), &key.name())?;
        Some(why.said.first()?.version())
    }

    /// Looks what a bot has; while it writes, that may be lost with the next crash.
    pub(super) fn look(&mut self, net: &mut Network, bot: usize) {
        if !net.is_up(BotRef(bot)) || !net.hosts[bot].rest.writes.is_empty() {
            return;
        }
        let held = self.disks.get(&bot).map(|disk| &disk.held);
        let is_held = |word: &Word| held.is_some_and(|held| held.contains(word));
        // Nothing under a key can be new here once this disk has everybody's last word.
        let is_old = |words: &[Word]| {
            let mut authors = BTreeSet::new();
            words
                .iter()
                .rev()
                .filter(|word| authors.insert(self.said[**word].author))
                .all(is_held)
        };
        let changed: Vec<(&ValuePlace, &Vec<Word>)> = self
            .by_place
            .iter()
            .filter(|(_, words)| !is_old(words))
            .collect();
        if changed.is_empty() {
            return;
        }
        let status = net.with(BotRef(bot), |node, _| node.data_status());
        let has_values = status.is_some_and(|status| status.missing_values == 0);
        let Some(data) = net.node(BotRef(bot)).data() else {
            return;
        };
        let mut found = Vec::new();
        for ((owner, key), words) in changed {
            let owner = owner.map(|owner| net.id(BotRef(owner)));
            let why = data.why(UnixMillis(0), key.namespace(), owner.as_ref(), &key.name());
            for there in why.into_iter().flat_map(|why| why.said) {
                let author = net.places.get(&there.author()).copied();
                let of_author = words
                    .iter()
                    .filter(|word| Some(self.said[**word].author) == author);
                let word = match there.value() {
                    Some(value) => of_author
                        .clone()
                        .find(|word| self.said[**word].value.as_ref() == Some(&value)),
                    // One that was dated anew may be any.
                    None => {
                        let mut deleted = of_author
                            .clone()
                            .filter(|word| self.said[**word].value.is_none());
                        let first = deleted.clone().next();
                        deleted
                            .find(|word| self.said[**word].version == there.version())
                            .or(first)
                    }
                };
                found.extend(
                    word.copied()
                        .filter(|word| has_values || self.outside(*word).is_none()),
                );
            }
        }
        self.disks.entry(bot).or_default().held.extend(found);
    }

    pub(super) fn look_around(&mut self, net: &mut Network) {
        net.bots().for_each(|bot| self.look(net, bot.0));
    }

    /// A bot's disk is copied.
    pub(super) fn copy(&mut self, net: &mut Network, bot: usize) {
        self.look(net, bot);
        self.copies
            .insert(bot, self.disks.get(&bot).cloned().unwrap_or_default());
    }

    /// A bot's disk is what it was when it was copied; or empty.
    pub(super) fn lose(&mut self, bot: usize, has_copy: bool) {
        let copy = self.copies.get(&bot).filter(|_| has_copy).cloned();
        self.disks.insert(bot, copy.unwrap_or_default());
    }

    /// What has become of everything, once it had time to settle.
    pub(super) fn examine(&mut self, net: &mut Network) {
        let honest: Vec<usize> = net
            .bots()
            .filter(|bot| net.is_up(*bot))
            .map(|bot| bot.0)
            .collect();
        let held: BTreeSet<Word> = self
            .disks
            .values()
            .flat_map(|disk| disk.held.iter().copied())
            .collect();
        let ended: BTreeSet<Word> = held
            .iter()
            .flat_map(|word| self.said[*word].ended.iter().copied())
            .collect();
        let loaded = self.load(net, &honest, held.difference(&ended));
        for (place, words) in &self.by_place.clone() {
            let valid = || words.iter().filter(|word| !ended.contains(word));
            let is_deleted = valid().any(|word| self.said[*word].value.is_none());
            let expected = valid()
                .find(|word| held.contains(word) && !is_deleted)
                .copied();
            for bot in &honest {
                let (check, text) = match (self.read(net, *bot, *place), expected) {
                    (Ok(Some(word)), _) if ended.contains(&word) => {
                        (Check::Ended, self.describe(word, "is there again"))
                    }
                    (Ok(Some(word)), _)
                        if held.contains(&word) && !self.is_loaded(&loaded, *bot, word) =>
                    {
                        (
                            Check::Kept,
                            self.describe(word, "did not come, though its entry did"),
                        )
                    }
                    (Ok(None), Some(word)) => (Check::Kept, self.describe(word, "is not there")),
                    (Err(text), _) => (Check::Kept, text),
                    _ => continue,
                };
                self.fail(net, check, *bot, text);
            }
        }
    }

    /// Whether all have the same.
    pub(super) fn compare_roots(&mut self, net: &mut Network) {
        let honest: Vec<BotRef> = net
            .bots()
            .filter(|bot| net.is_up(*bot) && net.lie(*bot).is_none())
            .collect();
        let root = |bot: &BotRef| Some((bot.0, net.with(*bot, |node, _| node.data_status())?.root));
        let roots: Vec<_> = honest.iter().filter_map(root).collect();
        if let Some((bot, _)) = roots.iter().find(|(_, root)| *root != roots[0].1) {
            self.fail(
                net,
                Check::SameData,
                *bot,
                format!("it has something else than bot {}", roots[0].0),
            );
        }
    }

    /// Has all bots load the values that travel apart from their entries; which of them did.
    fn load<'a>(
        &self,
        net: &mut Network,
        bots: &[usize],
        words: impl Iterator<Item = &'a Word>,
    ) -> BTreeSet<(usize, ValueHash)> {
        let (began, hashes) = (
            net.now,
            words
                .filter_map(|word| self.outside(*word))
                .collect::<Vec<_>>(),
        );
        for bot in bots {
            net.with(BotRef(*bot), |node, now| {
                hashes.iter().for_each(|hash| node.load(now, *hash))
            });
        }
        net.run_for(LOADING);
        let of_bot = |bot: &usize| {
            let (bot, events) = (
                *bot,
                net.events(BotRef(*bot))
                    .iter()
                    .rev()
                    .take_while(|(at, _)| *at >= began),
            );
            let found = events.filter_map(|(_, event)| match event {
                Event::Data(event) => match &**event {
                    DataEvent::Value {
                        hash,
                        value: Some(_),
                    } => Some(*hash),
                    _ => None,
                },
                _ => None,
            });
            found.map(|hash| (bot, hash)).collect::<Vec<_>>()
        };
        bots.iter().flat_map(of_bot).collect()
    }

    fn is_loaded(&self, loaded: &BTreeSet<(usize, ValueHash)>, bot: usize, word: Word) -> bool {
        self.outside(word)
            .is_none_or(|hash| loaded.contains(&(bot, hash)))
    }

    /// The name of a value that travels apart from its entry.
    fn outside(&self, word: Word) -> Option<ValueHash> {
        self.said[word]
            .value
            .as_ref()
            .filter(|value| matches!(value, Value::Outside { .. }))
            .map(Value::hash)
    }

    /// Which word a bot reads under a key.
    fn read(
        &self,
        net: &Network,
        bot: usize,
        (owner, key): ValuePlace,
    ) -> Result<Option<Word>, String> {
        let date = net.hosts[bot].date(net.now);
        let id = owner.map(|owner| net.id(BotRef(owner)));
        let data = net.node(BotRef(bot)).data().ok_or("it shares no data")?;
        let Some(reading) = data.get(date, key.namespace(), id.as_ref(), &key.name()) else {
            return Ok(None);
        };
        let words = self.by_place.get(&(owner, key)).into_iter().flatten();
        let word = words
            .copied()
            .find(|word| self.said[*word].value.as_ref() == Some(&reading.value));
        word.map(Some)
            .ok_or_else(|| format!("nobody ever said what is under {key:?} of {owner:?}"))
    }

    fn describe(&self, word: Word, what: &str) -> String {
        let Written {
            author,
            place: (_, key),
            ..
        } = &self.said[word];
        format!("value {word}, which bot {author} put under {key:?}, {what}")
    }

    fn fail(&mut self, net: &Network, check: Check, bot: usize, text: impl ToString) {
        self.failures.push(Failure {
            check,
            bot,
            at: net.now,
            text: text.to_string(),
        });
    }
}
