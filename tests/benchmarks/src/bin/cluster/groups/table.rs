//! The table of the results.

/// One measurement.
pub struct ResultRow {
    name: String,
    unit: &'static str,
    value: f64,
    /// What the figure is compared with, and its figure in the same run.
    baseline: Option<(&'static str, f64)>,
}

impl ResultRow {
    pub fn new(name: impl Into<String>, unit: &'static str, value: f64) -> ResultRow {
        ResultRow { name: name.into(), unit, value, baseline: None }
    }

    pub fn with_baseline(self, name: &'static str, value: f64) -> ResultRow {
        ResultRow { baseline: Some((name, value)), ..self }
    }
}

/// Prints the rows as Markdown.
pub fn print(rows: &[ResultRow]) {
    println!("| measurement | unit | figure | compared with | its figure | ratio |");
    println!("|---|---|---:|---|---:|---:|");
    for ResultRow { name, unit, value, baseline } in rows {
        let comparison = match *baseline {
            Some((baseline, baseline_value)) if baseline_value > 0.0 => {
                format!(
                    "{baseline} | {} | {:.2}",
                    format_rounded(baseline_value),
                    value / baseline_value
                )
            }
            Some((baseline, baseline_value)) => {
                format!("{baseline} | {} |", format_rounded(baseline_value))
            }
            None => "| |".to_owned(),
        };
        println!("| {name} | {unit} | {} | {comparison} |", format_rounded(*value));
    }
}

fn format_rounded(value: f64) -> String {
    let decimals = usize::from(value < 100.0) + usize::from(value < 10.0);
    format!("{value:.decimals$}")
}
