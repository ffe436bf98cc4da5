//! The half that asks: its state, and its questions.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;

use super::encoding::{SyncAnswer, SyncQuestion, Tag};
use super::{Found, Overview, SyncSide, below, overview};
use crate::protocol::data::KeyId;
use crate::protocol::data::tree::{CELLS, Label, Prefix, SketchShape, TreeChange, TreeEntry};
use crate::wire::LayoutError;

/// How far a comparison is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use = "what was found is not handed out again, and the end is told once"]
pub struct Progress {
    /// What to merge now, before the next call.
    pub found: Vec<Found>,
    /// Entries that were found so far.
    pub done: u64,
    /// Entries that will have been found at the end, as far as one can tell.
    pub expected: u64,
    /// How it ended; afterwards the asker is silent.
    pub end: Option<End>,
}

/// How a comparison ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum End {
    /// Both sides have the same, once what was found is merged.
    Equal,
    /// All was exchanged, and still the sides differ: the holder's data changed all the time, or it does not take what it lacks.
    Differs,
    /// It was broken off, as the holder contradicts itself, or there was too much to ask. What was found until then counts.
    GaveUp,
}

/// Entries that they will probably bring, before it waits with further questions.
const MAX_ASKED: u64 = 4_096;
/// Most questions that are open at once.
const MAX_OPEN: usize = 64;
/// Most questions before it gives up.
const MAX_QUESTIONS: u32 = 1 << 17;
/// Most times that everything is compared, before the holder changes too fast.
const MAX_ROUNDS: u8 = 8;
/// Most answers in a row that bring nothing and confirm nothing.
const MAX_FRUITLESS: u32 = 512;
/// Most entries that are listed in place of a sketch.
pub(super) const MAX_LISTED: u32 = 80;

/// One comparison with a holder.
#[derive(Debug, Default)]
pub struct Asker {
    open: BTreeMap<Tag, AskedAbout>,
    /// Entries that their answers will probably bring.
    asked: u64,
    /// Parts that are still to be asked about, the next one last.
    pub(super) todo: Vec<Todo>,
    /// What the holder says it has under these keys, or does not have, and no label has confirmed yet.
    pub(super) staged: BTreeMap<KeyId, Option<Found>>,
    /// What was handed out by the last call, and is in the tree from the next one on.
    pub(super) handed: Vec<TreeEntry>,
    /// What the holder last said of everything.
    pub(super) whole: Option<Label>,
    /// The labels of the holder's tree and of this side's when everything had been compared the last time.
    last: Option<(Option<Label>, Label)>,
    rounds: u8,
    /// Answers since something was given, or a label of some entries was right.
    pub(super) fruitless: u32,
    questions: u32,
    done: u64,
    end: Option<End>,
}

/// A question without its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AskedAbout {
    pub(super) todo: Todo,
    /// How long the sketch is; nothing when the holder is to tell all that it has.
    pub(super) shape: Option<SketchShape>,
    /// The label of this side's part at that time.
    pub(super) ours: Label,
}

/// A part that is to be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Todo {
    pub(super) part: Prefix,
    /// Entries that the holder has in it, as far as one can tell.
    pub(super) theirs: u32,
    /// Entries that differ in it, at most, as far as one can tell.
    pub(super) differing: u32,
    /// Whether what a sketch told about it did not fit a label.
    pub(super) is_doubted: bool,
}

impl Todo {
    pub(super) const fn new(part: Prefix, theirs: u32, differing: u32) -> Self {
        Self {
            part,
            theirs,
            differing,
            is_doubted: false,
        }
    }

    /// Entries that the holder will probably tell.
    fn expected(&self) -> u64 {
        self.theirs.min(self.differing).into()
    }
}

impl Asker {
    /// Asks the first question, when so many entries probably differ; 0 when most likely none does.
    pub fn start(&mut self, side: &mut impl SyncSide, differing: u32, out: &mut Vec<Bytes>) {
        self.ask_whole(side, differing, out);
        if SketchShape::telling(differing).is_none() {
            let ours = side.tree().len() as u32;
            self.todo
                .push(Todo::new(Prefix::ALL, ours.max(differing), differing));
            self.ask_parts(side, out);
        }
    }

    /// Takes an answer.
    ///
    /// # Errors
    /// [`LayoutError`] for what no honest holder sends; nothing has changed, and the question is still open.
    pub fn handle(
        &mut self,
        side: &mut impl SyncSide,
        answer: &[u8],
        out: &mut Vec<Bytes>,
    ) -> Result<Progress, LayoutError> {
        self.handed.clear();
        let (question, answer) = SyncAnswer::decode(answer)?;
        let Some(asked) = self.open.get(&question).copied() else {
            // It belongs to a comparison that has ended.
            return Ok(self.progress(Vec::new()));
        };
        let mut found = self.take(side, asked, answer, out)?;
        self.close(&question);
        self.fruitless += 1;
        if self.fruitless > MAX_FRUITLESS {
            self.finish(End::GaveUp);
        }
        self.handed.extend(found.iter().map(|found| found.entry));
        found.extend(self.go_on(side, out));
        self.done += found.len() as u64;
        Ok(self.progress(found))
    }

    fn progress(&mut self, found: Vec<Found>) -> Progress {
        let expected = self.asked + self.todo.iter().map(Todo::expected).sum::<u64>();
        Progress {
            found,
            done: self.done,
            expected: self.done + expected,
            end: self.end.take(),
        }
    }

    fn close(&mut self, question: &Tag) {
        if let Some(open) = self.open.remove(question) {
            self.asked -= open.todo.expected();
        }
    }

    /// Ends the comparison.
    pub(super) fn finish(&mut self, end: End) {
        self.end = Some(end);
        self.open.clear();
        self.asked = 0;
        self.todo.clear();
        self.staged.clear();
    }

    /// Asks about the next parts, and about everything when there is none. Returns what was staged, when all of it fits now.
    fn go_on(&mut self, side: &mut impl SyncSide, out: &mut Vec<Bytes>) -> Vec<Found> {
        self.ask_parts(side, out);
        if self.end.is_some() || !self.open.is_empty() {
            return Vec::new();
        }
        let found = self.settle_staged(side, out);
        self.handed.extend(found.iter().map(|found| found.entry));
        let label = self.label(side, &Prefix::ALL);
        if self.staged.is_empty() && self.whole == Some(label) {
            self.finish(End::Equal);
        } else if self.last == Some((self.whole, label)) || self.rounds == MAX_ROUNDS {
            // One side does not take what it is given, or the holder changes all the time.
            self.finish(End::Differs);
        } else {
            self.last = Some((self.whole, label));
            self.rounds += 1;
            self.ask_whole(side, 0, out);
        }
        found
    }

    // ---- this side, with what is known of the holder ----

    /// What is handed out is in the tree soon; what is staged, perhaps.
    fn changes(&self, part: &Prefix) -> Vec<TreeChange> {
        let staged = self
            .staged
            .range(*part.first()..)
            .take_while(|(key, _)| part.contains(key));
        self.handed(part).chain(staged.map(change)).collect()
    }

    pub(super) fn handed(&self, part: &Prefix) -> impl Iterator<Item = TreeChange> {
        self.handed
            .iter()
            .filter(|entry| part.contains(&entry.key))
            .map(|entry| TreeChange::Put(*entry))
    }

    pub(super) fn label(&self, side: &mut impl SyncSide, part: &Prefix) -> Label {
        side.tree().label_if(part, &self.changes(part))
    }

    fn cells(&self, side: &mut impl SyncSide, part: &Prefix, shape: SketchShape) -> Vec<u64> {
        let tree = side.tree();
        let mut cells = tree.cells(part, shape);
        for change in self.changes(part) {
            let (key, new) = key_and_entry(&change);
            tree.symbols(part)
                .change(&mut cells, shape, tree.get(&key).as_ref(), new);
        }
        cells
    }

    pub(super) fn overview(&self, side: &mut impl SyncSide) -> Overview {
        let tree = side.tree();
        let mut marks = *tree.marks();
        for change in self.changes(&Prefix::ALL) {
            let (key, new) = key_and_entry(&change);
            tree.symbols(&Prefix::ALL)
                .mark(&mut marks, tree.get(&key).as_ref(), new);
        }
        overview(&marks)
    }

    // ---- questions ----

    fn ask_whole(&mut self, side: &mut impl SyncSide, differing: u32, out: &mut Vec<Bytes>) {
        // Where a sketch would be too short it need not travel.
        let shape = SketchShape::telling(differing).unwrap_or(SketchShape::SHORTEST);
        self.ask(side, Todo::new(Prefix::ALL, 0, 0), Some(shape), out);
    }

    /// Asks about the next parts, as far as there may be open questions.
    fn ask_parts(&mut self, side: &mut impl SyncSide, out: &mut Vec<Bytes>) {
        while self.end.is_none() && self.open.len() < MAX_OPEN && self.asked < MAX_ASKED {
            let Some(todo) = self.todo.pop() else { break };
            self.ask_part(side, todo, out);
        }
    }

    fn ask_part(&mut self, side: &mut impl SyncSide, todo: Todo, out: &mut Vec<Bytes>) {
        let ours = self.label(side, &todo.part).count();
        let most = todo.theirs.max(ours);
        if todo.is_doubted {
            return if most > MAX_LISTED {
                self.split(&todo, 5, 1)
            } else {
                self.ask(side, todo, None, out)
            };
        }
        // All of a smaller part is one spot.
        let shape = SketchShape::telling(todo.differing).filter(|_| todo.part.bits() < 32);
        let cells = shape.map_or(CELLS, SketchShape::cells);
        // Before the holder has said anything, who knows which side has more?
        let theirs_only = if self.whole.is_some() {
            todo.differing
        } else {
            todo.differing
                .saturating_add(todo.theirs)
                .saturating_sub(ours)
                / 2
        };
        // A list tells what both have, too.
        let is_short = || {
            let same = todo.theirs.saturating_sub(theirs_only) as usize;
            same * TreeEntry::LEN <= cells * 8 || todo.part.bits() >= 32
        };
        if most <= MAX_LISTED && is_short() {
            self.ask(side, todo, None, out);
        } else if shape.is_some() {
            self.ask(side, todo, shape, out);
        } else {
            // By chance one half has more.
            self.split(
                &todo,
                1,
                todo.differing / 2 + todo.differing.isqrt() / 2 + 1,
            );
        }
    }

    /// Whether parts are being compared, besides the question whose answer is taken.
    pub(super) fn is_asking(&self) -> bool {
        self.open.len() > 1 || !self.todo.is_empty()
    }

    /// Asks about the parts so many bits below, the first one first, in each of which so many entries differ at most.
    fn split(&mut self, todo: &Todo, bits: u32, differing: u32) {
        if u32::from(todo.part.bits()) + bits > 255 {
            // Nobody has so many entries with one beginning.
            return self.finish(End::GaveUp);
        }
        let parts = below(&todo.part, bits)
            .map(|part| Todo::new(part, (todo.theirs >> bits) + 1, differing));
        self.todo
            .extend(parts.collect::<Vec<_>>().into_iter().rev());
    }

    fn ask(
        &mut self,
        side: &mut impl SyncSide,
        todo: Todo,
        shape: Option<SketchShape>,
        out: &mut Vec<Bytes>,
    ) {
        if self.questions == MAX_QUESTIONS {
            return self.finish(End::GaveUp);
        }
        self.questions += 1;
        let (part, ours) = (todo.part, self.label(side, &todo.part));
        let cells = shape.map_or_else(Vec::new, |shape| self.cells(side, &part, shape));
        let question = SyncQuestion::Compare {
            part,
            count: ours.count(),
            cells,
        }
        .encode();
        let tag = Tag::of(&question);
        self.close(&tag);
        self.open.insert(tag, AskedAbout { todo, shape, ours });
        self.asked += todo.expected();
        out.push(question);
    }
}

/// The key of a change, and its entry afterwards.
fn key_and_entry(change: &TreeChange) -> (KeyId, Option<&TreeEntry>) {
    match change {
        TreeChange::Put(entry) => (entry.key, Some(entry)),
        TreeChange::Drop(key) => (*key, None),
    }
}

/// What makes this side's tree into what the holder says of a key.
pub(super) fn change((key, theirs): (&KeyId, &Option<Found>)) -> TreeChange {
    theirs
        .as_ref()
        .map_or(TreeChange::Drop(*key), |found| TreeChange::Put(found.entry))
}
