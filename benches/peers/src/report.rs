//! Lines for machines, then a table for people.

/// One quotient and what it was to be.
struct Row {
    name: String,
    ratio: f64,
    bar: Option<f64>,
}

/// A value that is to be small, and how small.
struct Goal {
    what: String,
    value: f64,
    must: f64,
    stretch: f64,
}

/// What a comparison found.
#[derive(Default)]
pub(crate) struct Report {
    rows: Vec<Row>,
    figures: Vec<(String, f64)>,
    goals: Vec<Goal>,
}

impl Report {
    /// Adds a quotient ours / theirs; without a bar it is there for information.
    pub(crate) fn ratio(&mut self, name: impl Into<String>, ratio: f64, bar: Option<f64>) {
        self.rows.push(Row {
            name: name.into(),
            ratio,
            bar,
        });
    }

    /// Adds a value that is no quotient.
    pub(crate) fn figure(&mut self, name: impl Into<String>, value: f64) {
        self.figures.push((name.into(), value));
    }

    /// Adds a line to the table of goals, which then stands in place of that of the quotients. An infinite bar is none.
    pub(crate) fn goal(&mut self, what: impl Into<String>, value: f64, must: f64, stretch: f64) {
        self.goals.push(Goal {
            what: what.into(),
            value,
            must,
            stretch,
        });
    }

    pub(crate) fn print(&self) {
        for row in &self.rows {
            println!("ratio {} {:.3}", row.name, row.ratio);
        }
        for (name, value) in &self.figures {
            println!("figure {name} {value:.3}");
        }
        if self.goals.is_empty() {
            self.print_quotients()
        } else {
            self.print_goals()
        }
    }

    fn print_quotients(&self) {
        println!("\n{:<34} {:>6} {:>6}", "ours / theirs", "ratio", "bar");
        for Row { name, ratio, bar } in &self.rows {
            match bar {
                None => println!("{name:<34} {ratio:>6.3} {:>6}", "-"),
                Some(bar) => {
                    let verdict = if ratio <= bar { "met" } else { "MISSED" };
                    println!("{name:<34} {ratio:>6.3} {bar:>6.2}  {verdict}");
                }
            }
        }
    }

    fn print_goals(&self) {
        println!(
            "\n{:<64} {:>8} {:>8}        {:>8}",
            "goal", "value", "must", "stretch"
        );
        let short = |value: f64| match value {
            100.0.. => format!("{value:>8.0}"),
            1.0.. => format!("{value:>8.2}"),
            _ => format!("{value:>8.4}"),
        };
        let verdict = |value: f64, bar: f64| match bar {
            f64::INFINITY => format!("{:>8}        ", "-"),
            _ => format!(
                "{} {:<7}",
                short(bar),
                if value <= bar { "met" } else { "MISSED" }
            ),
        };
        for Goal {
            what,
            value,
            must,
            stretch,
        } in &self.goals
        {
            println!(
                "{what:<64} {} {}{}",
                short(*value),
                verdict(*value, *must),
                verdict(*value, *stretch)
            );
        }
    }
}
