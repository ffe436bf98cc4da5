//! Computes the layout of a sequence diagram in one chronological pass.
//!
//! The `y` coordinate never decreases. Each step first advances in proportion to the elapsed time,
//! and then moves further down until its text overlaps no earlier text.

use std::time::Duration;

use interbot::Instant;
use interbot::sim::timeline::Delivery;
use interbot::sim::timeline::scene::{FanOut, Scene, SceneItem};

use super::layout::{Area, Arrow, Fold, LabelBox, Layout, Note, OutageBar, Page, Tick};
use super::text;

/// Vertical distance in pixels that represents the typical transit time of a message in the
/// sequence diagram.
const TRANSIT: f64 = 30.0;
/// Maximum vertical distance in pixels between consecutive points in time in the sequence diagram.
const MAX_GAP: f64 = 84.0;
/// Minimum vertical distance in pixels between distinct points in time in the sequence diagram.
const MIN_GAP: f64 = 4.0;
/// Minimum vertical distance in pixels between the ends of a message arrow with a non-zero transit
/// time.
const MIN_DROP: f64 = 10.0;
/// Vertical distance in pixels between the tail and the tip of the sequence diagram's arrow for a
/// message that never arrives.
const LOST_DROP: f64 = 16.0;
/// Height in pixels of the band that marks an idle period in the sequence diagram.
const BREAK: f64 = 16.0;
const LINE: f64 = 14.0;
const NOTE_LINES: usize = 4;
const TICK_ROOM: f64 = 14.0;

/// One event to position in a sequence diagram, as a tuple: its time, a flag that is `false` for
/// the arrival of an earlier message, the index of its diagram element, and the index of the
/// message's recipient.
///
/// The tuple order is the processing order.
type Step = (Instant, bool, usize, Option<usize>);

fn steps(scene: &Scene<'_>) -> Vec<Step> {
    let mut steps = Vec::new();
    for (index, item) in scene.items.iter().enumerate() {
        steps.push((item.at(), true, index, None));
        let SceneItem::FanOut(fan) = item else {
            continue;
        };
        for (head, (_, delivery)) in fan.targets.iter().enumerate() {
            if let Delivery::Arrived(at) = delivery {
                steps.push(((*at).max(fan.at), *at <= fan.at, index, Some(head)));
            }
        }
    }
    steps.sort_unstable();
    steps
}

pub(super) fn lay_out(scene: &Scene<'_>, lanes: usize) -> Layout {
    let mut builder = LayoutBuilder::new(Page::new(lanes), scene.items.len());
    for (at, _, index, head) in steps(scene) {
        builder.advance(at, scene);
        match (&scene.items[index], head) {
            (SceneItem::FanOut(fan), Some(head)) => builder.arrival(index, fan, head),
            (SceneItem::FanOut(fan), None) => builder.departure(index, fan),
            (SceneItem::Run { from, to, frames }, _) => {
                let top = builder.open_fold();
                for (head, repeated) in frames.iter().enumerate() {
                    let text = format!(
                        "{} × {}",
                        frame_caption(repeated.label, repeated.bytes, builder.out.page.slanted),
                        repeated.count
                    );
                    builder.repeated_frame(index, head, (repeated.lane, repeated.to), &text);
                }
                builder.close_fold(top, to.since(*from));
                builder.clock = builder.clock.max(Some(*to));
                builder.ticks.push((builder.y, *to, true));
            }
            (SceneItem::Note { lane, text, .. }, _) => builder.note(index, *lane, text),
            (SceneItem::Down { at, lane }, _) => builder.state_change(index, *lane, *at, false),
            (SceneItem::Up { at, lane }, _) => builder.state_change(index, *lane, *at, true),
        }
    }
    builder.finish()
}

struct LayoutBuilder {
    out: Layout,
    y: f64,
    clock: Option<Instant>,
    /// The largest `y` coordinate that the diagram's layout has used so far.
    bottom: f64,
    texts: Vec<Area>,
    arrow_heads: Vec<Area>,
    tails: Vec<f64>,
    /// Candidate ticks for the diagram's time axis, each as `y` coordinate, time and a priority
    /// flag. The flag is `false` for a message arrival, which gives way to other events.
    ticks: Vec<(f64, Instant, bool)>,
}

impl LayoutBuilder {
    fn new(page: Page, items: usize) -> Self {
        let out = Layout {
            page,
            height: 0.0,
            arrows: Vec::new(),
            labels: Vec::new(),
            notes: Vec::new(),
            ticks: Vec::new(),
            folds: Vec::new(),
            outages: Vec::new(),
        };
        let tails = (0..items).map(|_| 0.0).collect();
        let (texts, heads, ticks) = (Vec::new(), Vec::new(), Vec::new());
        Self {
            out,
            y: 34.0,
            clock: None,
            bottom: 10.0,
            texts,
            arrow_heads: heads,
            tails,
            ticks,
        }
    }

    fn advance(&mut self, at: Instant, scene: &Scene<'_>) {
        let before = self.clock.unwrap_or(at);
        let elapsed = at.since(before);
        if elapsed > scene.idle_threshold() {
            let top = self.bottom.max(self.y) + 9.0;
            self.out.folds.push(Fold {
                top,
                bottom: top + BREAK,
                length: elapsed,
                run: false,
            });
            self.y = top + BREAK + 20.0;
        } else if !elapsed.is_zero() {
            let transits =
                elapsed.as_nanos() as f64 / scene.typical_transit.as_nanos().max(1) as f64;
            self.y += (transits * TRANSIT).clamp(MIN_GAP, MAX_GAP);
        }
        self.clock = Some(before.max(at));
        // Forget areas that lie too far up to collide with any later item.
        let horizon = self.y - 2.0 * LINE;
        self.texts.retain(|area| area.bottom > horizon);
        self.arrow_heads.retain(|area| area.bottom > horizon);
    }

    /// Returns how many pixels the rectangles `areas` must move down to clear all text already
    /// placed in the diagram. If `text` is set, they must also clear all arrowheads.
    fn clearance(&self, areas: &[Area], text: bool) -> f64 {
        let mut shift = 0.0;
        loop {
            let others = self
                .texts
                .iter()
                .chain(
                    self.arrow_heads
                        .iter()
                        .take(if text { usize::MAX } else { 0 }),
                );
            let mut clear: f64 = shift;
            for other in others {
                for area in areas
                    .iter()
                    .filter(|area| area.shifted_down(shift).intersects(other))
                {
                    clear = clear.max(other.bottom - area.top + 1.0);
                }
            }
            if clear <= shift {
                return shift;
            }
            shift = clear;
        }
    }

    /// Returns the area around one end of an arrow that must stay free of text.
    fn tip(&self, x: f64, y: f64, towards: f64, fall: f64) -> Area {
        let reach = (self.out.page.column * 0.4).clamp(10.0, 40.0);
        let (left, right) = if towards < x {
            (x - reach, x)
        } else {
            (x, x + reach)
        };
        let slope = fall / (towards - x).abs().max(1.0);
        let rise = (reach * slope).clamp(-LINE, LINE);
        Area {
            left,
            right,
            top: y.min(y + rise) - 3.0,
            bottom: y.max(y + rise) + 3.0,
        }
    }

    /// Positions the label of a message arrow in the sequence diagram above the arrow's tail, and
    /// returns `true` if the label is right-aligned.
    fn label_area(&self, lane: usize, to: usize, text: &str) -> (Area, bool) {
        let (x, page) = (self.out.page.x(lane), &self.out.page);
        let width_px = text::width(text, page.font);
        let (left, right_aligned) = if to < lane {
            (x - 7.0 - width_px, true)
        } else {
            (x + 7.0, false)
        };
        let inside = left.min(page.width - 4.0 - width_px).max(4.0);
        let area = Area {
            left: inside,
            right: inside + width_px,
            top: self.y - page.font - 4.0,
            bottom: self.y - 1.0,
        };
        (area, right_aligned && inside == left)
    }

    fn label_text(&self, lane: usize, to: usize, text: &str) -> String {
        let distance = (self.out.page.x(lane) - self.out.page.x(to)).abs();
        text::shorten(
            text,
            self.out.page.font,
            (distance - 20.0).clamp(130.0, 380.0),
        )
    }

    fn departure(&mut self, item: usize, fan: &FanOut<'_>) {
        let Some((to, _)) = fan.targets.first() else {
            return;
        };
        let mut caption = frame_caption(fan.label, fan.bytes, self.out.page.slanted);
        if fan.targets.len() > 1 {
            caption += &format!(" → {}", fan.targets.len());
        }
        let text = self.label_text(fan.lane, *to, &caption);
        let (area, right_aligned) = self.label_area(fan.lane, *to, &text);
        let x = self.out.page.x(fan.lane);
        let mut areas = Vec::from([area, self.tip(x, self.y, self.out.page.x(*to), 0.0)]);
        let mut arrows: Vec<Arrow> = Vec::new();
        for (head, (to, delivery)) in fan.targets.iter().enumerate() {
            let reach = match delivery {
                Delivery::Arrived(_) => continue,
                Delivery::Lost => 0.6,
                Delivery::InFlight => 0.45,
            };
            let far = if *to == fan.lane {
                40.0
            } else {
                (self.out.page.x(*to) - x) * reach
            };
            let end = (x + far, self.y + LOST_DROP);
            arrows.push(Arrow {
                item,
                head,
                from: (x, self.y),
                to: end,
            });
            areas.push(Area {
                left: end.0 - 8.0,
                right: end.0 + 8.0,
                top: end.1 - 8.0,
                bottom: end.1 + 8.0,
            });
        }
        let shift = self.clearance(&areas, true);
        self.y += shift;
        self.tails[item] = self.y;
        self.ticks.push((self.y, fan.at, true));
        self.texts.push(area.shifted_down(shift));
        self.out.labels.push(LabelBox {
            item,
            head: 0,
            text,
            area: area.shifted_down(shift),
            right_aligned,
        });
        self.arrow_heads
            .extend(areas.iter().skip(2).map(|tip| tip.shifted_down(shift)));
        self.bottom = areas
            .iter()
            .map(|area| area.bottom + shift)
            .fold(self.bottom, f64::max);
        let fallen = |(x, y): (f64, f64)| (x, y + shift);
        self.out.arrows.extend(arrows.into_iter().map(|a| Arrow {
            from: fallen(a.from),
            to: fallen(a.to),
            ..a
        }));
    }

    fn arrival(&mut self, item: usize, fan: &FanOut<'_>, head: usize) {
        let Some((to, delivery)) = fan.targets.get(head) else {
            return;
        };
        let (x, from, start) = (
            self.out.page.x(*to),
            self.out.page.x(fan.lane),
            self.tails[item],
        );
        let Delivery::Arrived(at) = *delivery else {
            return;
        };
        if *to == fan.lane {
            self.y = self.y.max(start + 12.0);
        } else if at > fan.at {
            self.y = self.y.max(start + MIN_DROP);
        }
        let tip = self.tip(x, self.y, from, start - self.y);
        let shift = self.clearance(&[tip], false);
        self.y += shift;
        self.arrow_heads.push(tip.shifted_down(shift));
        self.bottom = self.bottom.max(self.y);
        self.ticks.push((self.y, at.max(fan.at), false));
        self.out.arrows.push(Arrow {
            item,
            head,
            from: (from, start),
            to: (x, self.y),
        });
    }

    fn open_fold(&mut self) -> f64 {
        let top = self.bottom.max(self.y) + 8.0;
        self.ticks.push((top, self.clock.unwrap_or_default(), true));
        self.y = top + LINE + 10.0;
        top
    }

    fn repeated_frame(
        &mut self,
        item: usize,
        head: usize,
        (lane, to): (usize, usize),
        caption: &str,
    ) {
        let text = self.label_text(lane, to, caption);
        let (area, right_aligned) = self.label_area(lane, to, &text);
        let (from, x) = (self.out.page.x(lane), self.out.page.x(to));
        let row = Area {
            left: from.min(x),
            right: from.max(x) + 1.0,
            top: self.y - 3.0,
            bottom: self.y + 5.0,
        };
        let shift = self.clearance(&[area, row], true);
        self.y += shift;
        self.texts
            .extend([area.shifted_down(shift), row.shifted_down(shift)]);
        self.out.labels.push(LabelBox {
            item,
            head,
            text,
            area: area.shifted_down(shift),
            right_aligned,
        });
        self.out.arrows.push(Arrow {
            item,
            head,
            from: (from, self.y),
            to: (x, self.y),
        });
        self.bottom = self.bottom.max(self.y);
    }

    fn close_fold(&mut self, top: f64, length: Duration) {
        let bottom = self.bottom.max(self.y) + 12.0;
        self.out.folds.push(Fold {
            top,
            bottom,
            length,
            run: true,
        });
        (self.y, self.bottom) = (bottom, bottom + 6.0);
    }

    fn note(&mut self, item: usize, lane: usize, caption: &str) {
        let page = self.out.page;
        let max_width = (page.column - 60.0).clamp(140.0, 230.0);
        let lines = text::wrap(caption, page.font, max_width, NOTE_LINES);
        let widest = lines
            .iter()
            .map(|line| text::width(line, page.font))
            .fold(0.0, f64::max);
        // Leave room for the severity icon.
        let (width_px, height_px) = (widest + 28.0, lines.len().max(1) as f64 * LINE + 6.0);
        let x = page.x(lane);
        let left = if x + 10.0 + width_px <= page.width - 2.0 {
            x + 10.0
        } else {
            (x - 10.0 - width_px).max(2.0)
        };
        let area = Area {
            left,
            right: left + width_px,
            top: self.y - 9.0,
            bottom: self.y - 9.0 + height_px,
        };
        let shift = self.clearance(&[area], true);
        self.y += shift;
        let area = area.shifted_down(shift);
        self.texts.push(area.shifted_down(2.0));
        self.bottom = self.bottom.max(area.bottom);
        self.ticks
            .push((self.y, self.clock.unwrap_or_default(), true));
        self.out.notes.push(Note { item, lines, area });
    }

    /// Lays out the crash, stop or restart of a bot in the sequence diagram.
    fn state_change(&mut self, item: usize, lane: usize, at: Instant, up: bool) {
        let x = self.out.page.x(lane);
        let open = self
            .out
            .outages
            .iter()
            .rposition(|outage| outage.lane == lane && outage.to.1.is_none());
        let has_earlier_outage = self.out.outages.iter().any(|outage| outage.lane == lane);
        if let (true, Some(open)) = (up, open) {
            self.y = self.y.max(self.out.outages[open].from.0 + LINE);
        }
        let text: String = if up { "up".into() } else { "down".into() };
        let left = x + 9.0;
        let width_px = text::width(&text, self.out.page.font);
        let left = left.min(self.out.page.width - 4.0 - width_px);
        let area = Area {
            left,
            right: left + width_px,
            top: self.y - 7.0,
            bottom: self.y + 7.0,
        };
        let shift = self.clearance(&[area], true);
        self.y += shift;
        let area = area.shifted_down(shift);
        self.texts.push(area);
        self.out.labels.push(LabelBox {
            item,
            head: 0,
            text,
            area,
            right_aligned: false,
        });
        self.bottom = self.bottom.max(area.bottom);
        self.ticks.push((self.y, at, true));
        match (up, open) {
            (true, Some(open)) => self.out.outages[open].to = (self.y, Some(at)),
            // A restart without an earlier outage implies that the bot was down from the start.
            (true, None) if !has_earlier_outage => {
                self.out.outages.push(OutageBar {
                    lane,
                    from: (0.0, None),
                    to: (self.y, Some(at)),
                });
            }
            (false, None) => self.out.outages.push(OutageBar {
                lane,
                from: (self.y, Some(at)),
                to: (self.y, None),
            }),
            _ => {}
        }
    }

    fn finish(mut self) -> Layout {
        self.out.height = self.bottom.max(self.y) + 24.0;
        for outage in self
            .out
            .outages
            .iter_mut()
            .filter(|outage| outage.to.1.is_none())
        {
            outage.to.0 = self.out.height;
        }
        self.out.ticks = ticks(&self.ticks);
        self.out
    }
}

/// Returns the label of a message arrow. In narrow columns the message size appears only in the
/// tooltip.
fn frame_caption(label: &str, bytes: usize, narrow: bool) -> String {
    match (label.trim(), narrow) {
        ("", _) => text::byte_size(bytes),
        (label, true) => label.into(),
        (label, false) => format!("{label}, {}", text::byte_size(bytes)),
    }
}

/// Selects as many ticks as fit on the diagram's time axis. Ticks that mark a message arrival have
/// the lowest priority.
fn ticks(wanted: &[(f64, Instant, bool)]) -> Vec<Tick> {
    let mut chosen: Vec<(f64, Instant)> = Vec::new();
    for (y, at, _) in wanted.iter().filter(|(_, _, event)| *event) {
        let free = chosen
            .last()
            .is_none_or(|(last, before)| y - last >= TICK_ROOM && at > before);
        if free {
            chosen.push((*y, *at));
        }
    }
    let events = chosen.len();
    for (y, at, _) in wanted.iter().filter(|(_, _, event)| !*event) {
        let index = chosen[..events].partition_point(|(other, _)| other < y);
        let near = |tick: Option<&(f64, Instant)>| {
            tick.is_some_and(|(other, repeated)| (y - other).abs() < TICK_ROOM || repeated == at)
        };
        let last = chosen[events..].last();
        if !near(chosen[..events].get(index))
            && !near(index.checked_sub(1).map(|index| &chosen[index]))
            && !near(last)
        {
            chosen.push((*y, *at));
        }
    }
    chosen.sort_by(|(a, _), (b, _)| a.total_cmp(b));
    let instants: Vec<Instant> = chosen.iter().map(|(_, at)| *at).collect();
    chosen
        .iter()
        .zip(text::tick_labels(&instants))
        .map(|((y, at), text)| Tick {
            y: *y,
            at: *at,
            text,
        })
        .collect()
}
