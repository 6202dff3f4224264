//! Scores the detector on the Numenta Anomaly Benchmark (NAB), in its standard profile:
//!
//! ```text
//! git clone https://github.com/numenta/NAB
//! cargo run -p blockdb-unusual --example nab -- NAB
//! ```
//!
//! The scoring is that of Lavin and Ahmad, "Evaluating Real-time Anomaly Detection Algorithms" (2015). To check it, add the
//! name and the threshold of a detector whose results NAB publishes, such as `numenta 0.5421876907348634`.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;

use blockdb::Timestamp;
use blockdb::unstable::system::{Host, read_if_exists};
use blockdb_unusual::{Detector, SeriesAnomaly, SeriesKind};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The cost of a false detection. A missed window costs 1, and a detection at the start of a window earns 1.
const FALSE_DETECTION_COST: f64 = 0.11;
/// The first 15 % of a series are not scored, but at most this many rows.
const PROBATION_ROWS_MAX: usize = 750;

/// A series with the first and the last row of each labelled anomaly.
struct Series {
    name: String,
    rows: Vec<(i64, f64)>,
    windows: Vec<(usize, usize)>,
}

#[derive(Clone, Copy, Default)]
struct Score {
    points: f64,
    window_count: usize,
    detected_windows: usize,
    false_detections: usize,
}

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (root, published) = match &arguments[..] {
        [root] => (Path::new(root), None),
        [root, name, threshold] => (Path::new(root), Some((name, threshold.parse::<f64>()?))),
        _ => return Err("usage: nab FOLDER_OF_NAB [DETECTOR THRESHOLD]".into()),
    };
    let all_series = read_series(root)?;
    if let Some((name, threshold)) = published {
        let detections =
            all_series.iter().map(|series| read_detections(root, series, name, threshold));
        print_scores(name, &all_series, &detections.collect::<Result<Vec<_>>>()?);
        return Ok(());
    }
    // An episode is a run of unusual values in a series.
    let episodes = all_series.iter().map(|series| detect(series, |finding| finding.starts_episode));
    print_scores("the first finding of each episode", &all_series, &episodes.collect::<Vec<_>>());
    // A finding is strong if a server would raise an alert for it.
    let mut strong_detections: Vec<_> =
        all_series.iter().map(|it| detect(it, |finding| finding.is_strong)).collect();
    for rows in &mut strong_detections {
        *rows = rows.chunk_by(|row, next| row + 1 == *next).map(|run| run[0]).collect();
    }
    print_scores("only strong findings", &all_series, &strong_detections);
    Ok(())
}

/// The rows that have a wanted finding.
fn detect(series: &Series, is_wanted: fn(SeriesAnomaly) -> bool) -> Vec<usize> {
    let start_s = series.rows.first().map_or(0, |(at_s, _)| *at_s);
    let mut detector = Detector::new(SeriesKind::Gauge { rise_min: 0.0 }, start_s);
    let findings = series.rows.iter().map(|(at_s, value)| detector.observe(*at_s, *value));
    findings.enumerate().filter(|(_, it)| it.is_some_and(is_wanted)).map(|(row, _)| row).collect()
}

/// The setting was chosen on the first, third, fifth … series in the order of their paths.
fn print_scores(title: &str, all_series: &[Series], detections: &[Vec<usize>]) {
    println!("{title}");
    for (part, first_index, step) in [("chosen on", 0, 2), ("held out", 1, 2), ("all", 0, 1)] {
        let mut score = Score::default();
        let subset = all_series.iter().zip(detections).skip(first_index).step_by(step);
        let count = subset.map(|(series, rows)| score.add(series, rows)).count();
        let Score { points, window_count: windows, detected_windows, false_detections } = score;
        // No detection scores 0, and a perfect detector 100.
        let normalised = 50.0 * (points / windows as f64 + 1.0);
        println!(
            "  {part:9} {count} series: score {normalised:5.2}, {detected_windows} of {windows} anomalies, \
             {false_detections} false detections"
        );
    }
}

/// Falls from almost 1 at the start of a window (-1) through 0 at its end to -1 far after it.
fn position_weight(position: f64) -> f64 {
    if position > 3.0 { -1.0 } else { 2.0 / (1.0 + (5.0 * position).exp()) - 1.0 }
}

impl Score {
    fn add(&mut self, series: &Series, detections: &[usize]) {
        let probation_rows = (series.rows.len() * 15 / 100).min(PROBATION_ROWS_MAX);
        let mut window_scores = BTreeMap::new();
        for &row in detections.iter().filter(|row| **row >= probation_rows) {
            match series.windows.iter().rfind(|(first, _)| *first <= row) {
                Some(&(first, last)) if row <= last => {
                    let position = -((last + 1 - row) as f64) / (last + 1 - first) as f64;
                    // Only the first detection in a window counts.
                    window_scores
                        .entry(first)
                        .or_insert(position_weight(position) / position_weight(-1.0));
                }
                previous_window => {
                    let weight_after = |&(first, last): &(usize, usize)| {
                        position_weight((row - last) as f64 / (last - first) as f64)
                    };
                    self.points +=
                        FALSE_DETECTION_COST * previous_window.map_or(-1.0, weight_after);
                    self.false_detections += 1;
                }
            }
        }
        let missed = series.windows.len() - window_scores.len();
        self.points += window_scores.values().sum::<f64>() - missed as f64;
        self.window_count += series.windows.len();
        self.detected_windows += window_scores.len();
    }
}

fn read_text(path: &Path) -> Result<String> {
    let bytes = read_if_exists(&*Host::real().vfs, path, usize::MAX)?;
    Ok(String::from_utf8(bytes.ok_or_else(|| format!("{} is missing", path.display()))?)?)
}

/// Parses a time such as `2014-04-10 07:15:00`.
fn parse_time_s(text: &str) -> Result<i64> {
    Ok(Timestamp::parse(&format!("{}Z", text.replace(' ', "T")))?.micros() / 1_000_000)
}

fn read_series(root: &Path) -> Result<Vec<Series>> {
    let labels = read_text(&root.join("labels/combined_windows.json"))?;
    let labels: BTreeMap<String, Vec<(String, String)>> = serde_json::from_str(&labels)?;
    let mut all_series = Vec::new();
    for (name, labelled_windows) in labels {
        let mut rows = Vec::new();
        for line in read_text(&root.join("data").join(&name))?.lines().skip(1) {
            let (time, value) = line.split_once(',').ok_or("a row has no value")?;
            rows.push((parse_time_s(time)?, value.parse()?));
        }
        let row_of = |time: &str| -> Result<usize> {
            let label_s = parse_time_s(time)?;
            Ok(rows.iter().position(|(at_s, _)| *at_s == label_s).ok_or("a label has no row")?)
        };
        let windows =
            labelled_windows.iter().map(|(first, last)| Ok((row_of(first)?, row_of(last)?)));
        let windows = windows.collect::<Result<_>>()?;
        all_series.push(Series { name, rows, windows });
    }
    Ok(all_series)
}

/// The rows in which the published score of `detector` reaches `threshold`.
fn read_detections(
    root: &Path,
    series: &Series,
    detector: &str,
    threshold: f64,
) -> Result<Vec<usize>> {
    let name = series.name.replace('/', &format!("/{detector}_"));
    let text = read_text(&root.join("results").join(detector).join(name))?;
    let mut lines = text.lines().map(|line| line.split(','));
    let column = lines.next().and_then(|mut names| names.position(|name| name == "anomaly_score"));
    let mut rows = Vec::new();
    for (row, mut cells) in lines.enumerate() {
        let score = column.and_then(|column| cells.nth(column)).ok_or("a row has no score")?;
        if score.parse::<f64>()? >= threshold {
            rows.push(row);
        }
    }
    Ok(rows)
}
