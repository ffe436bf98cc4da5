//! Lines for machines, then a table for people.

/// One quotient and what it was to be.
struct Ratio {
    name: String,
    ratio: f64,
    target: Option<f64>,
}

/// A value that is to be small, and how small.
struct Target {
    description: String,
    value: f64,
    limit: f64,
    stretch: f64,
}

/// What a comparison found.
#[derive(Default)]
pub(crate) struct Report {
    ratios: Vec<Ratio>,
    figures: Vec<(String, f64)>,
    targets: Vec<Target>,
}

impl Report {
    /// Adds a quotient ours / theirs; without a bar it is there for information.
    pub(crate) fn ratio(&mut self, name: impl Into<String>, ratio: f64, target: Option<f64>) {
        self.ratios.push(Ratio {
            name: name.into(),
            ratio,
            target,
        });
    }

    /// Adds a value that is no quotient.
    pub(crate) fn figure(&mut self, name: impl Into<String>, value: f64) {
        self.figures.push((name.into(), value));
    }

    /// Adds a line to the table of goals, which then stands in place of that of the quotients. An
    /// infinite bar is none.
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
        println!("\n{:<34} {:>6} {:>6}", "ours / theirs", "ratio", "bar");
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
            "\n{:<64} {:>8} {:>8}        {:>8}",
            "goal", "value", "must", "stretch"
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
                "{description:<64} {} {}{}",
                format_value(*value),
                verdict(*value, *limit),
                verdict(*value, *stretch)
            );
        }
    }
}
