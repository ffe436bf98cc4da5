//! Plots the fraction of message deliveries that have completed over time, as an SVG chart.

use std::fmt::Write as _;

use interbot::Instant;

use super::axis::Axis;
use super::style::{Colour, SHARED, css};
use super::text::{self, Anchor, Point, Px, escape_xml, width};

/// One curve of a [`convergence`] plot, which shows a completed fraction over time.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Series {
    /// The name of the curve, which the plot shows at the curve's right end.
    pub(crate) name: String,
    /// The points of the step curve, as time and fraction. Fractions are clamped to the range 0 to
    /// 1, and NaNs are skipped.
    pub(crate) points: Vec<(Instant, f64)>,
}

const LEFT: f64 = 58.0;
const TOP: f64 = 50.0;
const PLOT_WIDTH: f64 = 640.0;
const PLOT_HEIGHT: f64 = 300.0;
const NAME_LINE: f64 = 17.0;
const NAME_ROOM: f64 = 190.0;
/// Maximum number of curves in one plot.
const MAX_SERIES: usize = 40;
/// Maximum number of points per step curve. More would exceed the plot's horizontal resolution.
const MAX_STEPS: usize = 2_000;

/// The colour-blind-safe Okabe–Ito palette, adjusted for contrast on light and dark backgrounds.
const COLOURS: [Colour; 12] = [
    (".s0", "stroke", "#0b62a8", "#56b4e9"),
    (".s1", "stroke", "#b34700", "#ff9e4a"),
    (".s2", "stroke", "#00795a", "#3ccf9e"),
    (".s3", "stroke", "#a0407a", "#e59ac8"),
    (".s4", "stroke", "#7a6300", "#e6cf3d"),
    (".s5", "stroke", "#3c4650", "#c3ccd6"),
    (".t0", "fill", "#0b62a8", "#56b4e9"),
    (".t1", "fill", "#b34700", "#ff9e4a"),
    (".t2", "fill", "#00795a", "#3ccf9e"),
    (".t3", "fill", "#a0407a", "#e59ac8"),
    (".t4", "fill", "#7a6300", "#e6cf3d"),
    (".t5", "fill", "#3c4650", "#c3ccd6"),
];
const HUES: usize = 6;
/// Dash patterns, which distinguish curves without colour.
const DASHES: [&str; 5] = ["none", "7 3", "2 3", "9 3 2 3", "14 4"];

/// Renders a plot of completed fractions over time, with one step curve per series, as a
/// self-contained SVG image.
///
/// Each curve is labelled with its completion time or its final value. Curves beyond [`MAX_SERIES`]
/// are omitted and counted.
#[must_use]
pub(crate) fn convergence(title: &str, series: &[Series]) -> String {
    let curves: Vec<Curve<'_>> = series.iter().take(MAX_SERIES).map(Curve::new).collect();
    let from = curves
        .iter()
        .filter_map(|curve| Some(curve.points.first()?.0))
        .min();
    let to = curves
        .iter()
        .filter_map(|curve| Some(curve.points.last()?.0))
        .max();
    let (from, to) = (
        from.unwrap_or_default(),
        to.unwrap_or(Instant::from_millis(1_000)),
    );
    // Add a margin so that the last step does not coincide with the border.
    let axis = Axis::new(from, to + to.since(from) / 25, LEFT, PLOT_WIDTH);
    let height_px = PLOT_HEIGHT.max(curves.len() as f64 * NAME_LINE);
    let names = curves
        .iter()
        .map(|curve| width(&curve.caption, 12.0))
        .fold(60.0, f64::max);
    let (width_px, total_height) = (
        LEFT + PLOT_WIDTH + 60.0 + names + 12.0,
        TOP + height_px + 50.0,
    );
    let mut out = open_svg(
        "interbot-convergence",
        title,
        (width_px, total_height),
        &[&SHARED, &COLOURS],
    );
    scales(&mut out, &axis, height_px);
    let ends: Vec<f64> = curves
        .iter()
        .map(|curve| y(curve.last(), height_px))
        .collect();
    for (index, curve) in curves.iter().enumerate() {
        curve.draw(&mut out, index, &axis, height_px);
    }
    for ((index, curve), at) in curves
        .iter()
        .enumerate()
        .zip(label_positions(&ends, height_px))
    {
        let (x, hue) = (LEFT + PLOT_WIDTH, index % HUES);
        let (end, begin, anchor_point) = (
            Point(x + 2.0, ends[index]),
            Point(x + 18.0, at),
            Anchor(x + 56.0, at + 4.0),
        );
        let _ = write!(
            out,
            "<path class=\"s{hue}\" fill=\"none\" d=\"M{end}L{begin}\"/>\
             <path class=\"s{hue}\" fill=\"none\" stroke-width=\"2\" stroke-dasharray=\"{}\" \
             d=\"M{begin}h32\"/>\n<g><title>{}</title><text class=\"t{hue}\" font-size=\"12\" \
             {anchor_point}>{}</text></g>\n",
            dashes(index),
            text::escape_tooltip(&curve.tooltip),
            escape_xml(&curve.caption)
        );
    }
    if curves.iter().all(|curve| curve.points.is_empty()) {
        let anchor_point = Anchor(LEFT + PLOT_WIDTH / 2.0, TOP + height_px / 2.0);
        let _ = writeln!(
            out,
            "<text class=\"dim\" font-size=\"14\" text-anchor=\"middle\" {anchor_point}>no \
             data</text>"
        );
    }
    if series.len() > MAX_SERIES {
        let caption = text::count(series.len() - MAX_SERIES, "more curve");
        let anchor_point = Anchor(LEFT, TOP - 8.0);
        let _ = writeln!(
            out,
            "<text class=\"badtext\" font-size=\"12\" {anchor_point}>Omitted: {caption}</text>"
        );
    }
    out + "</svg>\n"
}

struct Curve<'a> {
    series: &'a Series,
    points: Vec<(Instant, f64)>,
    caption: String,
    tooltip: String,
}

impl<'a> Curve<'a> {
    fn new(series: &'a Series) -> Self {
        let good = series
            .points
            .iter()
            .filter(|(_, fraction)| !fraction.is_nan());
        let mut points: Vec<(Instant, f64)> = good
            .map(|(at, fraction)| (*at, fraction.clamp(0.0, 1.0)))
            .collect();
        points.sort_by_key(|(at, _)| *at);
        let name = if series.name.trim().is_empty() {
            "unnamed"
        } else {
            &series.name
        };
        let complete = points.iter().find(|(_, fraction)| *fraction >= 1.0);
        let progress = match (complete, points.last()) {
            (Some((at, _)), _) => {
                format!(
                    "complete at {}",
                    text::rounded_duration(at.since(Instant::ZERO))
                )
            }
            (None, Some((_, fraction))) => format!("{} %", percent(*fraction)),
            (None, None) => "no data".into(),
        };
        let caption = format!("{}: {progress}", text::shorten(name, 12.0, NAME_ROOM));
        let tooltip = match complete {
            Some((at, _)) => format!("{name}: complete at {}", text::exact_instant(*at)),
            None => format!("{name}: {progress}"),
        };
        Self {
            series,
            points,
            caption,
            tooltip,
        }
    }

    fn last(&self) -> f64 {
        self.points.last().map_or(0.0, |(_, fraction)| *fraction)
    }

    fn draw(&self, out: &mut String, index: usize, axis: &Axis, height_px: f64) {
        let Some((first, _)) = self.points.first() else {
            return;
        };
        let mut path = format!("M{}", Point(axis.x(*first), y(0.0, height_px)));
        // Downsample, but always keep the last point.
        let every = self.points.len().div_ceil(MAX_STEPS).max(1);
        let last = self.points.len() - 1;
        for (_, (at, fraction)) in self
            .points
            .iter()
            .enumerate()
            .filter(|(n, _)| n % every == 0 || *n == last)
        {
            let _ = write!(path, "H{}V{}", Px(axis.x(*at)), Px(y(*fraction, height_px)));
        }
        let _ = write!(path, "H{}", Px(LEFT + PLOT_WIDTH));
        let _ = writeln!(
            out,
            "<g><title>{}</title><path class=\"s{}\" fill=\"none\" stroke-width=\"2\" \
             stroke-linejoin=\"round\" stroke-dasharray=\"{}\" d=\"{path}\"/></g>",
            text::escape_tooltip(&format!(
                "{}\n{}",
                self.tooltip,
                text::count(self.series.points.len(), "point")
            )),
            index % HUES,
            dashes(index)
        );
    }
}

fn dashes(index: usize) -> &'static str {
    DASHES[index % DASHES.len()]
}

fn y(fraction: f64, height_px: f64) -> f64 {
    TOP + height_px * (1.0 - fraction)
}

/// Formats a fraction as a percentage, rounded down so that a value just below 1 is not shown as
/// `100`.
fn percent(fraction: f64) -> String {
    // The epsilon compensates for fractions that have no exact binary representation.
    let tenths = (fraction * 1_000.0 + 0.000_001).floor();
    format!("{}", Px(tenths / 10.0))
}

/// Draws the grid lines and both axes of a plot.
fn scales(out: &mut String, axis: &Axis, height_px: f64) {
    for percent in [0_u8, 25, 50, 75, 100] {
        let y = y(f64::from(percent) / 100.0, height_px);
        let (from, anchor_point) = (Point(LEFT, y), Anchor(LEFT - 8.0, y + 4.0));
        let _ = writeln!(
            out,
            "<path class=\"grid\" d=\"M{from}h{PLOT_WIDTH}\"/>\
             <text class=\"dim\" font-size=\"12\" text-anchor=\"end\" {anchor_point}>{percent} \
             %</text>"
        );
    }
    time_scale(out, axis, TOP, TOP + height_px);
}

/// Draws vertical grid lines with time labels below them.
pub(super) fn time_scale(out: &mut String, axis: &Axis, top: f64, bottom: f64) {
    for (at, name) in axis.ticks(8) {
        let x = axis.x(at);
        let _ = writeln!(
            out,
            "<path class=\"grid\" d=\"M{0} {1}V{2}\"/><path class=\"axis\" d=\"M{0} {2}v5\"/>\
             <text class=\"dim\" font-size=\"12\" text-anchor=\"middle\" x=\"{0}\" \
             y=\"{3}\">{4}</text>",
            Px(x),
            Px(top),
            Px(bottom),
            Px(bottom + 20.0),
            name
        );
    }
}

/// Returns the opening of an SVG image, with its styles, background and title.
pub(super) fn open_svg(
    class: &str,
    title: &str,
    (width_px, total_height): (f64, f64),
    colours: &[&[Colour]],
) -> String {
    let heading = text::shorten(title, 16.0, width_px - 32.0);
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" class=\"{class}\" width=\"{0}\" height=\"{1}\" \
         viewBox=\"0 0 {0} {1}\">\n<title>{2}</title>\n<style>\n{3}</style>\n\
         <rect class=\"paper\" width=\"{0}\" height=\"{1}\"/>\n\
         <text font-size=\"16\" font-weight=\"bold\" x=\"16\" y=\"26\">{4}</text>\n",
        Px(width_px),
        Px(total_height),
        text::escape_tooltip(title),
        css(&format!(".{class}"), colours),
        escape_xml(&heading)
    )
}

/// Returns a `y` coordinate for the label of each curve in a plot, close to the curve's end but
/// without overlapping other labels.
fn label_positions(ends: &[f64], height_px: f64) -> Vec<f64> {
    let mut order: Vec<usize> = (0..ends.len()).collect();
    order.sort_by(|a, b| ends[*a].total_cmp(&ends[*b]));
    let mut indices = ends.to_vec();
    let mut min = TOP;
    for index in &order {
        indices[*index] = ends[*index].max(min);
        min = indices[*index] + NAME_LINE;
    }
    let mut max = TOP + height_px;
    for index in order.iter().rev() {
        indices[*index] = indices[*index].min(max);
        max = indices[*index] - NAME_LINE;
    }
    indices
}
