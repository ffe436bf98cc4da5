//! How the asker checks the holder's answers, and takes what they bring.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;

use super::asker::{AskedAbout, Asker, End, MAX_LISTED, Todo, change};
use super::encoding::{self, SyncAnswer};
use super::{Found, Overview, SyncSide};
use crate::protocol::data::KeyId;
use crate::protocol::data::tree::{Label, Prefix, SketchShape, Spot, TreeChange, TreeEntry};
use crate::wire::LayoutError;

/// Most entries that wait for a label.
const MAX_KEPT: usize = 8_192;

/// What the holder says that a part of its tree is: this side's without some, and with others.
struct SaidPart {
    part: Prefix,
    label: Label,
    /// Without all that this side has there.
    is_list: bool,
    lacking: Vec<Spot>,
    entries: Vec<Found>,
}

impl Asker {
    pub(super) fn take(
        &mut self,
        side: &mut impl SyncSide,
        AskedAbout { todo, shape, ours }: AskedAbout,
        answer: SyncAnswer,
        out: &mut Vec<Bytes>,
    ) -> Result<Vec<Found>, LayoutError> {
        let is_whole = todo.part == Prefix::ALL;
        match answer {
            SyncAnswer::Many { count } => self.ask_for_more(todo, shape, [count, ours.count()]),
            SyncAnswer::Overview { label, overview } if is_whole => {
                self.whole = Some(label);
                let differing = differing(&self.overview(side), &overview);
                self.ask_for_more(
                    Todo { differing, ..todo },
                    shape,
                    [label.count(), ours.count()],
                );
            }
            SyncAnswer::Overview { .. } => return Err(LayoutError),
            SyncAnswer::Difference {
                label,
                lacking,
                entries,
            } => {
                let entries = encoding::unpack(side, &entries)?;
                let said = SaidPart {
                    part: todo.part,
                    label,
                    is_list: shape.is_none(),
                    lacking,
                    entries,
                };
                said.check()?;
                if is_whole {
                    self.whole = Some(label);
                }
                let has_changed = self.label(side, &said.part) != ours;
                let before = out.len();
                if let Some(found) = self.settle(side, &said, out) {
                    if is_whole && found.is_empty() && out.len() == before {
                        self.finish(End::Equal);
                    }
                    return Ok(found);
                }
                self.doubt(&said, has_changed);
            }
        }
        Ok(Vec::new())
    }

    /// Asks about a part again, because more differs than the last question could tell. The numbers are the holder's entries there, and
    /// this side's.
    fn ask_for_more(&mut self, todo: Todo, shape: Option<SketchShape>, [theirs, ours]: [u32; 2]) {
        // Parts are under way where that much was expected.
        if todo.part == Prefix::ALL && self.is_asking() {
            return;
        }
        // A list that was too long is no better a second time.
        let (told, more) = (
            shape.unwrap_or(SketchShape::LONGEST).differences(),
            theirs.abs_diff(ours),
        );
        // When one side has nearly so many more, it is these.
        let is_more = todo.differing - todo.differing / 5 <= more;
        let likely = if is_more {
            more
        } else {
            todo.differing + todo.differing / 16
        };
        let differing = likely.max(told + told / 2 + 1);
        // Somebody chose keys that begin alike: labels lead there. An overview tells no more than some thousand.
        let is_doubted = todo.is_doubted
            || shape.is_some() && (1..=more.min(1_024) / 4).contains(&todo.differing);
        let theirs = if shape.is_none() {
            theirs.max(MAX_LISTED + 1)
        } else {
            theirs
        };
        self.todo.push(Todo {
            theirs,
            differing,
            is_doubted,
            ..todo
        });
    }

    /// Takes what is staged when the label of everything confirms it.
    pub(super) fn settle_staged(
        &mut self,
        side: &mut impl SyncSide,
        out: &mut Vec<Bytes>,
    ) -> Vec<Found> {
        let Some(label) = self.whole.filter(|_| !self.staged.is_empty()) else {
            return Vec::new();
        };
        let (lacking, entries) = (Vec::new(), Vec::new());
        let nothing = SaidPart {
            part: Prefix::ALL,
            label,
            is_list: false,
            lacking,
            entries,
        };
        self.settle(side, &nothing, out).unwrap_or_default()
    }

    /// Takes what the holder says when its label confirms it: returns what this side lacks, and gives what the holder lacks.
    /// Otherwise it is kept until another answer makes it fit.
    fn settle(
        &mut self,
        side: &mut impl SyncSide,
        said: &SaidPart,
        out: &mut Vec<Bytes>,
    ) -> Option<Vec<Found>> {
        let part = said.part;
        let tree = side.tree();
        let staged = self
            .staged
            .range(*part.first()..)
            .take_while(|(key, _)| part.contains(key));
        let mut theirs: BTreeMap<KeyId, Option<Found>> =
            staged.map(|(key, found)| (*key, found.clone())).collect();
        if said.is_list {
            theirs = tree
                .iter_under(&part)
                .map(|entry| (entry.key, None))
                .collect();
        }
        for spot in &said.lacking {
            let here = spot.prefix();
            theirs
                .range_mut(*here.first()..)
                .take_while(|(key, _)| here.contains(key))
                .for_each(|(_, found)| *found = None);
            theirs.extend(tree.iter_under(&here).map(|entry| (entry.key, None)));
        }
        theirs.extend(
            said.entries
                .iter()
                .map(|found| (found.entry.key, Some(found.clone()))),
        );
        let label = if said.is_list {
            let entries: Vec<TreeEntry> = said.entries.iter().map(|found| found.entry).collect();
            Label::of(&entries, &part)
        } else {
            let changes: Vec<TreeChange> = self
                .handed(&part)
                .chain(theirs.iter().map(change))
                .collect();
            Some(side.tree().label_if(&part, &changes))
        };
        self.staged.retain(|key, _| !part.contains(key));
        if label != Some(said.label) {
            if self.staged.len() + theirs.len() <= MAX_KEPT {
                self.staged.extend(theirs);
            }
            return None;
        }
        let (mut found, mut lacking) = (Vec::new(), Vec::new());
        let order = |entry: &TreeEntry| (entry.version, entry.header);
        let tree = side.tree();
        for (key, theirs) in theirs {
            match (tree.get(&key), theirs) {
                (Some(ours), Some(theirs)) if order(&ours) == order(&theirs.entry) => {}
                (Some(ours), Some(theirs)) if order(&ours) < order(&theirs.entry) => {
                    found.push(theirs)
                }
                (Some(ours), _) => lacking.push(ours),
                (None, theirs) => found.extend(theirs),
            }
        }
        // Of parts that are empty at both sides there is no end, if the holder lies about how many entries it has.
        if said.label.count() > 0 || !lacking.is_empty() {
            self.fruitless = 0;
        }
        encoding::give(side, &lacking, out);
        Some(found)
    }

    /// Asks about a part again of which something was said that does not fit its label.
    fn doubt(&mut self, said: &SaidPart, has_changed: bool) {
        let todo = Todo::new(said.part, said.label.count(), 2);
        if said.is_list {
            // That does not depend on anything that this side has.
            self.finish(End::GaveUp);
        } else if has_changed {
            // Everything is compared again in any case.
            self.todo
                .extend(Some(todo).filter(|todo| todo.part != Prefix::ALL));
        } else {
            // Two entries are in the same cells, or one has the same weight in both versions: labels lead there.
            self.todo.push(Todo {
                is_doubted: true,
                ..todo
            });
        }
    }
}

/// About how many entries differ, as two overviews tell: as many as it takes to meet so many parts by chance.
fn differing(ours: &Overview, theirs: &Overview) -> u32 {
    let differ = ours.iter().zip(theirs).map(|(ours, theirs)| ours ^ theirs);
    let seen = differ
        .map(|bits| u32::from(bits & 0xf0 > 0) + u32::from(bits & 0x0f > 0))
        .sum::<u32>();
    // One in sixteen looks the same.
    let parts = (seen * 16 / 15).min(511);
    (0..parts).map(|met| (512 << 8) / (512 - met)).sum::<u32>() >> 8
}

impl SaidPart {
    fn check(&self) -> Result<(), LayoutError> {
        let is_sorted = self.entries.is_sorted_by(|a, b| a.entry.key < b.entry.key);
        let is_inside = self
            .entries
            .iter()
            .all(|found| self.part.contains(&found.entry.key))
            && self
                .lacking
                .iter()
                .all(|spot| self.part.contains(spot.prefix().first()));
        if is_sorted && is_inside && (!self.is_list || self.lacking.is_empty()) {
            Ok(())
        } else {
            Err(LayoutError)
        }
    }
}
