//! Benchmark output: machine-readable `ratio` and `figure` lines, followed by a summary table.

/// A measurement of interbot divided by that of a baseline, with an optional upper bound.
struct Ratio {
    name: String,
    ratio: f64,
    target: Option<f64>,
}

/// A benchmark result and the upper bounds that are its performance targets. An infinite bound
/// means that there is no target.
struct Target {
    description: String,
    value: f64,
    /// The performance target: an upper bound that the benchmark result is expected to meet.
    limit: f64,
    /// The stretch goal: an upper bound on the benchmark result that is stricter than the required
    /// target.
    stretch: f64,
}

/// The results of one benchmark suite that compares interbot with other libraries, collected for
/// printing.
#[derive(Default)]
pub(crate) struct Report {
    ratios: Vec<Ratio>,
    figures: Vec<(String, f64)>,
    targets: Vec<Target>,
}

impl Report {
    /// Adds to the benchmark report the ratio of interbot's measurement to a baseline's, with an
    /// optional upper bound as its target.
    pub(crate) fn ratio(&mut self, name: impl Into<String>, ratio: f64, target: Option<f64>) {
        self.ratios.push(Ratio {
            name: name.into(),
            ratio,
            target,
        });
    }

    /// Adds a named absolute measurement, such as a time or a byte count, to the benchmark report.
    pub(crate) fn figure(&mut self, name: impl Into<String>, value: f64) {
        self.figures.push((name.into(), value));
    }

    /// Adds a benchmark result and its performance targets to the report. A report with targets
    /// prints them instead of its table of ratios. Pass infinity for a bound that does not apply.
    pub(crate) fn target(
        &mut self,
        description: impl Into<String>,
        value: f64,
        limit: f64,
        stretch: f64,
    ) {
        self.targets.push(Target {
            description: description.into(),
            value,
            limit,
            stretch,
        });
    }

    /// Prints all benchmark results to standard output.
    pub(crate) fn print(&self) {
        for ratio in &self.ratios {
            println!("ratio {} {:.3}", ratio.name, ratio.ratio);
        }
        for (name, value) in &self.figures {
            println!("figure {name} {value:.3}");
        }
        if self.targets.is_empty() {
            self.print_ratios()
        } else {
            self.print_targets()
        }
    }

    fn print_ratios(&self) {
        println!(
            "\n{:<34} {:>6} {:>6}",
            "interbot / baseline", "ratio", "target"
        );
        for Ratio {
            name,
            ratio,
            target,
        } in &self.ratios
        {
            match target {
                None => println!("{name:<34} {ratio:>6.3} {:>6}", "-"),
                Some(target) => {
                    let verdict = if ratio <= target { "met" } else { "MISSED" };
                    println!("{name:<34} {ratio:>6.3} {target:>6.2}  {verdict}");
                }
            }
        }
    }

    fn print_targets(&self) {
        println!(
            "\n{:<72} {:>8} {:>8}        {:>8}",
            "metric", "value", "target", "stretch"
        );
        let format_value = |value: f64| match value {
            100.0.. => format!("{value:>8.0}"),
            1.0.. => format!("{value:>8.2}"),
            _ => format!("{value:>8.4}"),
        };
        let verdict = |value: f64, target: f64| match target {
            f64::INFINITY => format!("{:>8}        ", "-"),
            _ => format!(
                "{} {:<7}",
                format_value(target),
                if value <= target { "met" } else { "MISSED" }
            ),
        };
        for Target {
            description,
            value,
            limit,
            stretch,
        } in &self.targets
        {
            println!(
                "{description:<72} {} {}{}",
                format_value(*value),
                verdict(*value, *limit),
                verdict(*value, *stretch)
            );
        }
    }
}
