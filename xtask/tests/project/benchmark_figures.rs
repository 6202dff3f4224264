//! The headline figures are measured once: README.md and the first table of the benchmarks only repeat them.

const README: &str = include_str!("../../../README.md");
const BENCHMARKS: &str = include_str!("../../../docs/reference/benchmarks.md");

/// The cells of the first table in `text`, without its head.
fn first_table(text: &str) -> Vec<Vec<&str>> {
    let rows = text.lines().skip_while(|line| !line.starts_with('|'));
    let rows = rows.take_while(|line| line.starts_with('|')).skip(2);
    rows.map(cells).collect()
}

fn cells(row: &str) -> Vec<&str> {
    row.trim_matches('|').split('|').map(str::trim).collect()
}

/// The number at the start of a cell, as it is written.
fn leading_number(cell: &str) -> &str {
    cell.split(' ').next().unwrap()
}

#[test]
fn the_readme_has_the_ratios_of_the_benchmarks() {
    let headlines = first_table(BENCHMARKS);
    let expected: Vec<[&str; 3]> = headlines.iter().map(|row| [row[0], row[2], row[4]]).collect();
    assert!(expected.len() >= 5, "{expected:?}");
    let (_, speed_section) = README.split_once("## Speed").unwrap();
    assert_eq!(first_table(speed_section), expected);
}

#[test]
fn each_headline_ratio_follows_from_one_measured_row() {
    let (_, sections) = BENCHMARKS.split_once("\n## ").unwrap();
    for row in first_table(BENCHMARKS) {
        // Columns 1 and 3 have the figures of BlockDB and of the other engine, and column 4 has their ratio.
        let pair = [leading_number(row[1]), leading_number(row[3])];
        let has_both = |line: &str| {
            let figures: Vec<&str> = cells(line).into_iter().map(leading_number).collect();
            pair.iter().all(|number| figures.contains(number))
        };
        assert!(sections.lines().any(has_both), "no section has the figures of {row:?}");

        let [blockdb, other_engine] =
            pair.map(|text| text.replace(',', "").parse::<f64>().unwrap());
        let ratio =
            if row[1].ends_with("/s") { blockdb / other_engine } else { other_engine / blockdb };
        // The figures of a row are rounded too.
        let relative_error = (row[4].parse::<f64>().unwrap() / ratio - 1.0).abs();
        assert!(relative_error < 0.025, "the ratio of {row:?} is {ratio:.2}");
    }
}
