//! Reconciles one channel's ban list with the shared bans.
//!
//! The outstanding changes are computed anew whenever either list changes. A ban that ends while
//! others are ahead of it is therefore never set.
//!
//! The *integration* is the program that connects the session to the chat network. It *reports*
//! each channel with its ban list, and carries out the events that change the list. A listed ban is
//! *managed* if it was set because of such an event.
//!
//! Only a managed ban that is or was *shared* in the bot's present community is ever removed. The
//! others stem from a community that the bot has moved from, or their endorsements have yet to
//! arrive. The other bots in the channel would take their removal for an operator's.
//!
//! An operator's removal of a shared ban sticks, unless the mask *was there first*. For example, an
//! operator bans a troll for a minute, and the voters then ban that host for a month. The removal
//! after a minute is a timer's, so the bot sets the ban again. It is then managed, and the next
//! removal sticks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{Ban, Lift, Objection};
use crate::case::CaseMapping;
use crate::config::{Channel, Config};
use crate::mask::Mask;
use crate::message::{ChannelBan, Event};

/// The maximum total length of the masks in one event, so that its `MODE` command fits a line.
const MAX_MASK_BYTES: usize = 300;

/// The state of one channel. All maps are keyed by the canonical form of the mask.
#[derive(Debug)]
pub(crate) struct BanList {
    /// The integration's last report, without its `bans`.
    pub(crate) channel: Channel,
    listed: BTreeMap<String, Listed>,
    /// The number of entries in the report that are not in `listed`: duplicate or malformed masks.
    other_entries: usize,
    /// The shared bans that apply here.
    wanted: BTreeMap<String, Wanted>,
    /// The result of [`compare`](Self::compare), which is too slow to repeat for each output line.
    changes: Changes,
    /// The lifts that are not in the store yet.
    pub(crate) unsaved_lifts: Vec<Lift>,
    /// The masks that were there first and have been removed, until the owners are told.
    pub(crate) renewed: Vec<Mask>,
    /// The number of entries at which the server has refused another.
    observed_capacity: Option<usize>,
    is_overflow_reported: bool,
}

#[derive(Debug, Default, PartialEq)]
struct Changes {
    /// The masks to remove: those that this bot has set, and that no longer apply here.
    obsolete: VecDeque<Mask>,
    /// The keys of the wanted bans that are verified, and neither listed nor lifted, newest first.
    missing: VecDeque<String>,
}

#[derive(Debug)]
struct Wanted {
    ban: ChannelBan,
    /// The position among all shared bans, which are ordered by age. A newer ban has a higher rank.
    rank: usize,
    /// `false` while the bot cannot check the ban against its owners and itself, as after a restart
    /// that has made it forget their hosts. It then neither sets nor removes the ban.
    is_verified: bool,
    /// The lifts that would exempt this channel from the bans of the mask, and are not in effect.
    /// If there are none, an operator has removed the mask, and it is not set again.
    possible_lifts: Vec<Lift>,
    /// `true` if this bot's own list is a source of the ban, which should then end with that.
    is_mirrored: bool,
}

/// Whether the bot's present community has or had a ban of a listed mask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    Unchecked,
    /// The mask is looked up again whenever the shared bans are reloaded.
    NotFound,
    ThisCommunity,
}

#[derive(Debug)]
struct Listed {
    mask: Mask,
    is_managed: bool,
    origin: Origin,
    /// `false` while the ban has been requested, but has not been in a report. It is not requested
    /// again, because the report may predate the request, or the server may reject the mask.
    is_confirmed: bool,
    /// `true` if a synchronised bot has found no active shared ban of the mask since it was listed.
    was_first: bool,
}

impl BanList {
    pub(crate) fn new(name: &str) -> Self {
        Self {
            channel: Channel::new(name),
            listed: BTreeMap::new(),
            other_entries: 0,
            wanted: BTreeMap::new(),
            changes: Changes::default(),
            unsaved_lifts: Vec::new(),
            renewed: Vec::new(),
            observed_capacity: None,
            is_overflow_reported: false,
        }
    }

    /// Accepts the integration's report of the channel.
    pub(crate) fn update(&mut self, mut channel: Channel) {
        let report = std::mem::take(&mut channel.bans);
        let mut old = std::mem::take(&mut self.listed);

        // Rebuild the list from the report. Afterwards `old` has the bans that the report lacks. A
        // ban that stays keeps what the session knows about it.
        for entry in &report {
            let Ok(mask) = entry.mask.parse::<Mask>() else {
                continue;
            };
            let key = mask.canonical().to_owned();
            let previous = old.remove(&key);
            let was_first = !entry.managed && previous.as_ref().is_some_and(|it| it.was_first);
            let origin = if self.wanted.contains_key(&key) {
                Origin::ThisCommunity
            } else {
                previous.map_or(Origin::Unchecked, |it| it.origin)
            };
            let listed = Listed {
                mask,
                is_managed: entry.managed,
                origin,
                is_confirmed: true,
                was_first,
            };
            self.listed.insert(key, listed);
        }
        self.other_entries = report.len() - self.listed.len();

        // The integration sets `apply_bans` only while it knows the whole ban list. Unless this
        // report and the previous one both have it, the absence of a ban does not show that it was
        // removed. The absent bans are then just forgotten, and those that are wanted are requested
        // again.
        if self.channel.apply_bans && channel.apply_bans {
            for (key, missing) in old {
                if !missing.is_confirmed {
                    // The report may predate the request for this ban.
                    self.listed.insert(key, missing);
                } else if let Some(wanted) = self.wanted.get_mut(&key) {
                    if !missing.was_first || wanted.is_mirrored {
                        // An operator has removed a shared ban, so it must not be set here again.
                        self.unsaved_lifts.append(&mut wanted.possible_lifts);
                    } else if wanted.is_verified && !wanted.possible_lifts.is_empty() {
                        self.renewed.push(missing.mask);
                    }
                }
            }
        }

        self.channel = channel;
        self.changes = self.compare();
    }

    /// Accepts the server's refusal of `mask` because the list is full. Without a mask, all
    /// unconfirmed bans count as refused. Returns `true` if the capacity was not known.
    pub(crate) fn handle_list_full(&mut self, mask: Option<&Mask>) -> bool {
        self.listed
            .retain(|_, it| it.is_confirmed || mask.is_some_and(|mask| *mask != it.mask));
        self.changes = self.compare();
        self.observed_capacity.replace(self.len()).is_none()
    }

    pub(crate) fn forget_capacity(&mut self) {
        self.observed_capacity = None;
    }

    /// Returns the managed masks of which no ban in this community is known.
    pub(crate) fn unexplained(&self) -> impl Iterator<Item = &Mask> {
        let listed = self.listed.values();
        listed
            .filter(|it| it.is_managed && it.origin != Origin::ThisCommunity)
            .map(|it| &it.mask)
    }

    /// Returns `true` if a managed mask has never been looked up.
    pub(crate) fn needs_lookup(&self) -> bool {
        let mut listed = self.listed.values();
        listed.any(|it| it.is_managed && it.origin == Origin::Unchecked)
    }

    /// Accepts the result of looking up an [unexplained](Self::unexplained) mask. It takes effect
    /// with the next [`set_shared`](Self::set_shared).
    pub(crate) fn set_is_shared(&mut self, mask: &Mask, is_shared: bool) {
        if let Some(listed) = self.listed.get_mut(mask.canonical()) {
            listed.origin = if is_shared {
                Origin::ThisCommunity
            } else {
                Origin::NotFound
            };
        }
    }

    /// Returns the keys of the masks that others have set, and that may have been there first.
    pub(crate) fn maybe_first(&self) -> impl Iterator<Item = &String> {
        let listed = self.listed.iter();
        listed
            .filter(|(key, it)| !it.is_managed && !it.was_first && !self.wanted.contains_key(*key))
            .map(|(key, _)| key)
    }

    /// Notes which of the masks with these `keys` were there first. A synchronised bot must have
    /// read the `active` bans after the masks were listed, because another bot can set a shared ban
    /// before this one has reloaded.
    pub(crate) fn find_first(&mut self, keys: &[String], active: &[Ban], mapping: CaseMapping) {
        let here = active
            .iter()
            .filter(|ban| ban.scope.includes_channel(&self.channel.name, mapping));
        let shared = BTreeSet::from_iter(here.map(|ban| ban.mask.canonical()));
        for key in keys {
            if let Some(listed) = self.listed.get_mut(key) {
                listed.was_first = !shared.contains(key.as_str());
            }
        }
    }

    /// Selects this channel's bans from all shared bans, which are ordered by age.
    pub(crate) fn set_shared(&mut self, bans: &[Ban], config: &Config) {
        self.wanted.clear();
        // The loop puts back the unsaved lifts of the bans that still apply. The others are
        // dropped.
        let unsaved = std::mem::take(&mut self.unsaved_lifts);

        for (rank, ban) in bans.iter().enumerate() {
            let applies_here = ban.active
                && matches!(ban.objection, None | Some(Objection::Unverifiable))
                && ban
                    .scope
                    .includes_channel(&self.channel.name, config.case_mapping);
            if !applies_here {
                continue;
            }
            self.set_is_shared(&ban.mask, true);

            // Bans with different scopes can have the same mask, which then stays until the last of
            // them expires. An expiry of `None` is permanent. The oldest ban supplies the reason
            // and the rank, and the mask is completed so that all servers read it alike.
            let new = ChannelBan {
                mask: ban.mask.completed(),
                reason: ban.reason().into(),
                expires_at: ban.expires_at,
            };
            let wanted = self
                .wanted
                .entry(ban.mask.canonical().into())
                .or_insert(Wanted {
                    ban: new,
                    rank,
                    is_verified: ban.objection.is_none(),
                    possible_lifts: Vec::new(),
                    is_mirrored: false,
                });
            wanted.is_mirrored |= ban.is_mirrored;
            wanted.ban.expires_at = match (wanted.ban.expires_at, ban.expires_at) {
                (Some(one), Some(other)) => Some(one.max(other)),
                (None, _) | (_, None) => None,
            };

            // If an operator has removed the ban from this channel, its lift is either in the store
            // or still unsaved. Otherwise the lift is kept ready for such a removal.
            let lift = Lift::new(ban, &self.channel.name, config);
            if unsaved.iter().any(|it| it.key == lift.key) {
                self.unsaved_lifts.push(lift);
            } else if !ban.lifts.contains(&lift.key) {
                wanted.possible_lifts.push(lift);
            }
        }
        self.changes = self.compare();
    }

    /// Returns the listed masks that any member may have set for those `bans` that are active.
    pub(crate) fn shared_masks(&self, bans: &[Ban], mapping: CaseMapping) -> Vec<Mask> {
        use Objection::{Exempt, Unverifiable};

        // A bot need not keep a ban that is unsafe, for example because it matches the bot itself.
        let keys: BTreeSet<&str> = bans
            .iter()
            .filter(|ban| matches!(ban.objection, None | Some(Unverifiable | Exempt)))
            .filter(|ban| ban.active && ban.scope.includes_channel(&self.channel.name, mapping))
            .map(|ban| ban.mask.canonical())
            .collect();
        let listed = keys.into_iter().filter_map(|key| self.listed.get(key));
        listed.map(|it| it.mask.clone()).collect()
    }

    /// Returns the number of bans that do not fit, once for each time that the list fills up.
    pub(crate) fn take_overflow(&mut self) -> Option<usize> {
        let overflow = self.changes.missing.len();
        let has_overflow = self.channel.apply_bans && overflow > 0;
        if self.is_overflow_reported {
            // A requested ban can still be refused, so the overflow lasts until all are confirmed.
            let mut listed = self.listed.values();
            self.is_overflow_reported = has_overflow || listed.any(|it| !it.is_confirmed);
            return None;
        }

        self.is_overflow_reported = has_overflow && !self.has_changes() && !self.needs_lookup();
        self.is_overflow_reported.then_some(overflow)
    }

    /// Returns `true` if `mask` was requested, and has not been in a report since.
    pub(crate) fn is_unconfirmed(&self, mask: &Mask) -> bool {
        self.listed
            .get(mask.canonical())
            .is_some_and(|it| !it.is_confirmed)
    }

    pub(crate) fn has_changes(&self) -> bool {
        let can_add = self.room() > 0 && !self.changes.missing.is_empty();
        self.channel.apply_bans && (can_add || !self.changes.obsolete.is_empty())
    }

    /// Returns the next change of at most `max_masks` masks, and assumes that it is carried out.
    /// Removals come first, because they make room. Then the newest bans are set. If the list
    /// cannot hold all bans, the oldest are thus the ones that are left out.
    pub(crate) fn take_change(&mut self, max_masks: usize) -> Option<Event> {
        if !self.has_changes() {
            return None;
        }
        let channel = self.channel.name.clone();

        let obsolete = self.changes.obsolete.iter().cloned();
        let masks = one_line(obsolete, max_masks, |mask| mask);
        self.changes.obsolete.drain(..masks.len());
        if !masks.is_empty() {
            for mask in &masks {
                self.listed.remove(mask.canonical());
            }
            return Some(Event::Unban { channel, masks });
        }

        let missing = self.changes.missing.iter();
        let missing = missing.map(|key| self.wanted[key].ban.clone());
        let bans = one_line(missing, max_masks.min(self.room()), |ban| &ban.mask);
        self.changes.missing.drain(..bans.len());
        for ban in &bans {
            let listed = Listed {
                mask: ban.mask.clone(),
                is_managed: true,
                origin: Origin::ThisCommunity,
                is_confirmed: false,
                was_first: false,
            };
            self.listed.insert(ban.mask.canonical().into(), listed);
        }
        (!bans.is_empty()).then_some(Event::Ban { channel, bans })
    }

    fn compare(&self) -> Changes {
        let listed = self.listed.iter();
        let obsolete = listed
            .filter(|(_, it)| it.is_managed && it.origin == Origin::ThisCommunity)
            .filter(|(key, _)| !self.wanted.contains_key(*key));

        let mut missing = Vec::from_iter(&self.wanted);
        missing.retain(|(key, it)| {
            it.is_verified && !self.listed.contains_key(*key) && !it.possible_lifts.is_empty()
        });
        missing.sort_by_key(|(_, it)| std::cmp::Reverse(it.rank));
        Changes {
            obsolete: obsolete.map(|(_, it)| it.mask.clone()).collect(),
            missing: missing.into_iter().map(|(key, _)| key.clone()).collect(),
        }
    }

    fn len(&self) -> usize {
        self.listed.len() + self.other_entries
    }

    /// Returns the number of bans that still fit, by the reported and the observed capacity.
    fn room(&self) -> usize {
        let reported = self.channel.max_bans.map_or(usize::MAX, |max| max as usize);
        let observed = self.observed_capacity.unwrap_or(usize::MAX);
        reported.min(observed).saturating_sub(self.len())
    }
}

/// Returns as many of the first `items` as fit into one `MODE` command.
fn one_line<T>(items: impl Iterator<Item = T>, max_masks: usize, mask: fn(&T) -> &Mask) -> Vec<T> {
    let mut bytes = 0;
    let fits = |item: &T| {
        bytes += mask(item).as_str().len() + 1;
        bytes <= MAX_MASK_BYTES
    };
    items.take(max_masks).take_while(fits).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    /// Reports a list with the masks `*!*@N` for these numbers, or makes those the shared bans.
    fn set(list: &mut BanList, is_report: bool, numbers: impl Iterator<Item = u16>) {
        let masks = numbers.map(|number| format!("*!*@{number}"));
        if is_report {
            let bans = Vec::from_iter(masks.map(|it| json!({"mask": it, "managed": true})));
            let channel = json!({"name": "#tea", "apply_bans": true, "bans": bans});
            return list.update(from_value(channel).unwrap());
        }
        let ban = |mask| json!({"mask": mask, "scope": {}, "active": true, "endorsements_needed": 0, "endorsements": []});
        let bans = Vec::from_iter(masks.map(|mask| from_value(ban(mask)).unwrap()));
        list.set_shared(&bans, &Config::new("testnet", "teabot"));
    }

    #[test]
    fn work_to_fill_a_list_is_linear() {
        let [short, long] = [100, 1_000].map(|count| {
            let mut list = BanList::new("#tea");
            set(&mut list, true, 0..0);
            set(&mut list, false, 0..count);
            let work = allocation_counter::measure(|| while list.take_change(1).is_some() {});
            assert_eq!(list.len(), usize::from(count));
            work.bytes_total
        });
        assert!(long < 12 * short, "{short} and {long} bytes");
    }

    proptest::proptest! {
        #[test]
        fn changes_equal_a_full_comparison(steps: Vec<(u8, u8)>) {
            let mut list = BanList::new("#tea");
            for (step, bits) in steps {
                let numbers = (0..8).filter(|number| bits >> number & 1 == 1);
                match step % 5 {
                    step @ (0 | 1) => set(&mut list, step == 0, numbers),
                    2 => _ = list.handle_list_full(None),
                    _ => _ = list.take_change(2),
                }
                assert_eq!(list.changes, list.compare());
            }
        }
    }
}
