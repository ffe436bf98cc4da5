//! Charts the lifetime of each link and the outages of each bot.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use interbot::Instant;

use super::axis::Axis;
use super::plot::{open_svg, time_scale};
use super::style::{Colour, SHARED};
use super::text::{
    Anchor, Point, Px, Rect, count, duration, escape_tooltip, escape_xml, exact_instant, one_line,
    shorten, width,
};

/// The period during which a link between two bots was open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LinkSpan {
    /// Index of the bot at one end of the link.
    pub(crate) a: usize,
    /// Index of the bot at the other end of the link.
    pub(crate) b: usize,
    /// When the link opened.
    pub(crate) from: Instant,
    /// When the link closed, or `None` if it is still open.
    pub(crate) to: Option<Instant>,
    /// The reason why the link was closed, as text. Empty if the link is still open.
    pub(crate) close_reason: String,
}

/// A period in which a bot was down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Outage {
    /// Index of the bot that was down.
    pub(crate) lane: usize,
    /// When the bot went down.
    pub(crate) from: Instant,
    /// When the bot restarted, or `None` if it did not.
    pub(crate) to: Option<Instant>,
}

const TOP: f64 = 72.0;
const PLOT_WIDTH: f64 = 780.0;
const BAR: f64 = 8.0;
const TRACK: f64 = 14.0;
const FONT: f64 = 11.0;
const NAME_ROOM: f64 = 105.0;
/// Maximum number of rows in the link lifetime chart, which has one row per pair of bots.
const MAX_ROWS: usize = 1_000;
/// Chart height in pixels above which the time labels are repeated at the top.
const TALL: f64 = 300.0;
const LEGEND: &str =
    "bar: link open · cross: closed, with reason · wedge: still open · shaded: endpoint down";
/// Maximum number of bars that the link lifetime chart draws for links. The same limit applies to
/// its bars for bot outages.
const MAX_BARS: usize = 5_000;

const COLOURS: [Colour; 4] = [
    (".bar", "fill", "#3f7fc1", "#4d94d8"),
    (".downbar", "fill", "#5c6570", "#a3adb8"),
    (".still", "fill", "#3f7fc1", "#4d94d8"),
    (".band", "fill", "#f6f7f9", "#1b1f24"),
];

/// One row of the link lifetime chart, with a bar for each link between one pair of bots. Bars that
/// overlap in time are stacked.
#[derive(Default)]
struct LinkRow<'a> {
    tracks: Vec<Vec<&'a LinkSpan>>,
}

/// Renders a self-contained SVG image with one row per pair of bots and one bar per link.
///
/// A closed link ends in a cross and its close reason, and an open link in a wedge. Outages get
/// their own rows at the top, and are overlaid on the link rows of their bot. `end` is the end of
/// the run.
#[must_use]
pub(crate) fn link_map(
    heading: &str,
    lanes: &[String],
    spans: &[LinkSpan],
    outages: &[Outage],
    end: Instant,
) -> String {
    let rows = rows(lanes.len(), spans);
    let down: Vec<&Outage> = outages
        .iter()
        .filter(|outage| outage.lane < lanes.len())
        .take(MAX_BARS)
        .collect();
    let mut down_lanes: Vec<usize> = down.iter().map(|outage| outage.lane).collect();
    down_lanes.sort_unstable();
    down_lanes.dedup();
    let instants = || {
        let spans = rows.values().flat_map(|row| row.tracks.iter().flatten());
        spans
            .flat_map(|link| [Some(link.from), link.to])
            .chain(down.iter().flat_map(|out| [Some(out.from), out.to]))
            .flatten()
    };
    let last = instants().fold(end, Ord::max);
    let names: Vec<String> = lanes
        .iter()
        .map(|name| escape_xml(&shorten(name, FONT, NAME_ROOM)))
        .collect();
    let name = |lane: usize| names.get(lane).map(String::as_str).unwrap_or_default();
    let name_width = |lane: usize| {
        lanes
            .get(lane)
            .map_or(0.0, |name| width(&shorten(name, FONT, NAME_ROOM), FONT))
    };
    let labels = rows
        .keys()
        .map(|(a, b)| name_width(*a) + name_width(*b) + 24.0);
    let left = labels
        .chain(down_lanes.iter().map(|lane| name_width(*lane) + 48.0))
        .fold(60.0, f64::max)
        + 20.0;
    // Start the axis at zero unless that would leave more than half of the chart empty.
    let first = instants().fold(end, Ord::min);
    let begin = if first.since(Instant::ZERO) <= last.since(first) {
        Instant::ZERO
    } else {
        first
    };
    let axis = Axis::new(begin, last, left, PLOT_WIDTH);
    let tracks: usize = rows.values().map(|row| row.tracks.len()).sum();
    let gap = if down_lanes.is_empty() || rows.is_empty() {
        0.0
    } else {
        10.0
    };
    let height_px = ((tracks + down_lanes.len()) as f64 * TRACK
        + rows.len() as f64 * 4.0
        + down_lanes.len() as f64 * 4.0
        + gap)
        .max(40.0);
    let mut out = open_svg(
        "interbot-links",
        heading,
        (left + PLOT_WIDTH + 40.0, TOP + height_px + 40.0),
        &[&SHARED, &COLOURS],
    );
    let mut body = String::new();
    let mut y = TOP;
    for lane in &down_lanes {
        row_name(
            &mut body,
            &format!("{} down", name(*lane)),
            left,
            y + TRACK - 1.0,
        );
        for outage in down.iter().filter(|outage| outage.lane == *lane) {
            outage_rect(
                &mut body,
                lanes,
                outage,
                &axis,
                ("downbar", last),
                (y + 4.0, BAR),
            );
        }
        y += TRACK + 4.0;
    }
    y += gap;
    for (index, ((a, b), row)) in rows.iter().enumerate() {
        let total_height = row.tracks.len() as f64 * TRACK + 4.0;
        if index % 2 == 0 {
            let _ = writeln!(
                out,
                "<rect class=\"band\" {}/>",
                Rect(0.0, y, left + PLOT_WIDTH + 40.0, total_height)
            );
        }
        row_name(
            &mut body,
            &format!("{} – {}", name(*a), name(*b)),
            left,
            y + total_height / 2.0 + 4.0,
        );
        for outage in down
            .iter()
            .filter(|outage| outage.lane == *a || outage.lane == *b)
        {
            outage_rect(
                &mut body,
                lanes,
                outage,
                &axis,
                ("outage", last),
                (y + 0.5, total_height - 1.0),
            );
        }
        for (track, bars) in row.tracks.iter().enumerate() {
            draw_track(
                &mut body,
                lanes,
                bars,
                &axis,
                last,
                y + 4.0 + track as f64 * TRACK,
            );
        }
        y += total_height;
    }
    if rows.is_empty() && down_lanes.is_empty() {
        let anchor_point = Anchor(left + PLOT_WIDTH / 2.0, TOP + 24.0);
        let _ = writeln!(
            body,
            "<text class=\"dim\" font-size=\"14\" text-anchor=\"middle\" {anchor_point}>no \
             links</text>"
        );
    }
    time_scale(&mut out, &axis, TOP, TOP + height_px);
    for (at, name) in axis.ticks(8).into_iter().filter(|_| height_px > TALL) {
        let anchor_point = Anchor(axis.x(at), TOP - 8.0);
        let _ = writeln!(
            out,
            "<text class=\"dim\" font-size=\"12\" text-anchor=\"middle\" \
             {anchor_point}>{name}</text>"
        );
    }
    let _ = writeln!(
        out,
        "<text class=\"dim\" font-size=\"11\" x=\"16\" y=\"44\">{LEGEND}</text>"
    );
    let drawn: usize = rows
        .values()
        .flat_map(|row| &row.tracks)
        .map(Vec::len)
        .sum();
    out += &body;
    let omitted = (spans.len() - drawn, outages.len() - down.len());
    if omitted != (0, 0) {
        let caption = format!(
            "Omitted: {}, {}",
            count(omitted.0, "link"),
            count(omitted.1, "outage")
        );
        let anchor_point = Anchor(left + PLOT_WIDTH + 24.0, 44.0);
        let _ = writeln!(
            out,
            "<text class=\"badtext\" font-size=\"12\" text-anchor=\"end\" \
             {anchor_point}>{caption}</text>"
        );
    }
    out + "</svg>\n"
}

fn rows(lanes: usize, spans: &[LinkSpan]) -> BTreeMap<(usize, usize), LinkRow<'_>> {
    let mut sorted: Vec<&LinkSpan> = spans
        .iter()
        .filter(|link| link.a < lanes && link.b < lanes)
        .collect();
    sorted.sort_by_key(|link| (link.from, link.to.is_none(), link.to));
    let mut rows: BTreeMap<(usize, usize), LinkRow<'_>> = BTreeMap::new();
    for link in sorted.into_iter().take(MAX_BARS) {
        let key = (link.a.min(link.b), link.a.max(link.b));
        if rows.len() == MAX_ROWS && !rows.contains_key(&key) {
            continue;
        }
        let row = rows.entry(key).or_default();
        let ended =
            |before: &&LinkSpan| before.to.is_some_and(|to| to.max(before.from) <= link.from);
        match row
            .tracks
            .iter_mut()
            .find(|track| track.last().is_none_or(ended))
        {
            Some(track) => track.push(link),
            None => row.tracks.push(Vec::from([link])),
        }
    }
    rows
}

fn row_name(out: &mut String, escaped: &str, left: f64, y: f64) {
    let (font, anchor_point) = (Px(FONT), Anchor(left - 10.0, y));
    let _ = writeln!(
        out,
        "<text font-size=\"{font}\" text-anchor=\"end\" {anchor_point}>{escaped}</text>"
    );
}

fn outage_rect(
    out: &mut String,
    lanes: &[String],
    outage: &Outage,
    axis: &Axis,
    (class, end): (&str, Instant),
    (y, total_height): (f64, f64),
) {
    let (x, right) = (axis.x(outage.from), axis.x(outage.to.unwrap_or(end)));
    let name = lanes
        .get(outage.lane)
        .map(|name| one_line(name))
        .unwrap_or_default();
    let until = outage.to.map_or("the end".into(), exact_instant);
    let tooltip = escape_tooltip(&format!(
        "{name} was down from {} to {until}",
        exact_instant(outage.from)
    ));
    let area = Rect(x, y, (right - x).max(1.5), total_height);
    let _ = writeln!(
        out,
        "<g><title>{tooltip}</title><rect class=\"{class}\" stroke-dasharray=\"3 2\" {area}/></g>"
    );
}

/// Draws one line of non-overlapping bars in the link lifetime chart. Each bar ends in a cross if
/// its link closed, or in a wedge if the link is still open.
fn draw_track(
    out: &mut String,
    lanes: &[String],
    bars: &[&LinkSpan],
    axis: &Axis,
    end: Instant,
    y: f64,
) {
    for (index, link) in bars.iter().enumerate() {
        let to = link.to.unwrap_or(end).max(link.from);
        let (x, right) = (axis.x(link.from), axis.x(to));
        let width_px = (right - x).max(2.0);
        let name = |lane: usize| {
            lanes
                .get(lane)
                .map(|name| one_line(name))
                .unwrap_or_default()
        };
        let reason = if link.close_reason.trim().is_empty() {
            "no reason given".into()
        } else {
            one_line(&link.close_reason)
        };
        let mut tooltip = format!(
            "{} – {}\nfrom {}",
            name(link.a),
            name(link.b),
            exact_instant(link.from)
        );
        match link.to {
            Some(_) => {
                tooltip += &format!(
                    " to {} ({})\n{reason}",
                    exact_instant(to),
                    duration(to.since(link.from))
                )
            }
            None => tooltip += ", still up at the end",
        }
        let middle = y + BAR / 2.0;
        let mark = if link.to.is_some() {
            let from = Point(x + width_px - 2.0, middle - 3.0);
            format!("<path class=\"bad\" stroke-width=\"1.8\" d=\"M{from}l6 6m0 -6l-6 6\"/>")
        } else {
            format!(
                "<path class=\"still\" d=\"M{0}l8 {1}l-8 {1}z\"/>",
                Point(x + width_px, y),
                Px(BAR / 2.0)
            )
        };
        let (tooltip, area) = (escape_tooltip(&tooltip), Rect(x, y, width_px, BAR));
        let _ = write!(
            out,
            "<g><title>{tooltip}</title><rect class=\"bar\" {area}/>{mark}"
        );
        let begin = x + width_px + 8.0;
        let next = bars
            .get(index + 1)
            .map_or(axis.x(end), |next| axis.x(next.from))
            - 4.0;
        let short = shorten(&reason, 10.0, (next - begin).max(0.0));
        // Omit a reason that is truncated beyond recognition. The tooltip has the full text.
        if link.to.is_some() && (short == reason || short.chars().count() >= 10) {
            let (anchor_point, caption) = (Anchor(begin, middle + 3.5), escape_xml(&short));
            let _ = write!(
                out,
                "<text class=\"badtext\" font-size=\"10\" {anchor_point}>{caption}</text>"
            );
        }
        *out += "</g>\n";
    }
}
