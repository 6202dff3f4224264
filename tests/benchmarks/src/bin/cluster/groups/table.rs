//! The table of the results.

/// One measurement.
pub struct Row {
    name: String,
    unit: &'static str,
    figure: f64,
    /// What the figure is compared with, and its figure in the same run.
    peer: Option<(&'static str, f64)>,
}

impl Row {
    pub fn new(name: impl Into<String>, unit: &'static str, figure: f64) -> Row {
        Row { name: name.into(), unit, figure, peer: None }
    }

    pub fn peer(self, name: &'static str, figure: f64) -> Row {
        Row { peer: Some((name, figure)), ..self }
    }
}

/// Prints the rows as Markdown.
pub fn print(rows: &[Row]) {
    println!("| measurement | unit | figure | compared with | its figure | ratio |");
    println!("|---|---|---:|---|---:|---:|");
    for Row { name, unit, figure, peer } in rows {
        let comparison = match *peer {
            Some((peer, other)) if other > 0.0 => {
                format!("{peer} | {} | {:.2}", rounded(other), figure / other)
            }
            Some((peer, other)) => format!("{peer} | {} |", rounded(other)),
            None => "| |".to_owned(),
        };
        println!("| {name} | {unit} | {} | {comparison} |", rounded(*figure));
    }
}

fn rounded(figure: f64) -> String {
    let decimals = usize::from(figure < 100.0) + usize::from(figure < 10.0);
    format!("{figure:.decimals$}")
}
