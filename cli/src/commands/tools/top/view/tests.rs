use std::time::Duration;

use blockdb::{Db, doc};
use unicode_width::UnicodeWidthStr;

use super::*;
use crate::stopwatch::Stopwatch;

fn render(screen: &Screen, width: usize, height: usize) -> Vec<String> {
    screen.lines(width, height).into_iter().map(|line| line.text).collect()
}

/// A screen with empty collections that have these names.
fn screen_with_collections(names: &[&str]) -> Screen {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path().join("data")).unwrap();
    let stats = |name: &&str| {
        let mut stats = CollectionStats::default();
        stats.collection.push_str(name);
        stats
    };
    let collections = names.iter().map(stats).collect();
    let sample =
        StatsSample { collections, ..StatsSample::collect(&db, Stopwatch::start()).unwrap() };
    Screen::new("data".to_owned(), sample)
}

#[test]
fn rates_are_computed_from_the_difference_between_two_samples() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path().join("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let sample = |at_s: u64| {
        let base_sample = StatsSample::collect(&db, Stopwatch::start()).unwrap();
        StatsSample { elapsed: Duration::from_secs(at_s), ..base_sample }
    };
    let mut screen = Screen::new("a\u{1b}b".to_owned(), sample(0));
    for n in 0..30 {
        events.insert(doc! { "n": n }).unwrap();
    }
    events.get("missing").unwrap();
    screen.push_sample(sample(2));
    let text = render(&screen, 110, 16).join("\n");
    assert!(text.contains("blockdb top: a\\u{1b}b"), "{text}");
    assert!(text.contains("15 writes, 1 reads"), "{text}");
    let row = text.lines().find(|line| line.contains("events ")).unwrap();
    let cells: Vec<&str> = row.split_whitespace().collect();
    // Name, documents, size with its unit, records and reads per second.
    assert_eq!((cells[1], cells[4], cells[5]), ("30", "15", "1"), "{row}");
}

#[test]
fn lines_fit_every_terminal_and_have_no_control_characters() {
    let mut screen = screen_with_collections(&["a\u{1b}[2J\r\n\u{9b}b", &"注文".repeat(50)]);
    screen.write_rate_history.extend([0, 1, u64::MAX]);
    for (width, height) in (0..120).flat_map(|width| (0..18).map(move |height| (width, height))) {
        let lines = render(&screen, width, height);
        assert!(lines.len() <= height);
        for line in lines {
            assert!(line.width() <= width && !line.contains(char::is_control), "{width}: {line:?}");
        }
    }
}

#[test]
fn a_small_terminal_shows_all_columns_of_a_collection_with_a_long_name() {
    let lines = render(&screen_with_collections(&[&"n".repeat(200)]), 80, 9);
    let headings = &lines[7];
    let row = &lines[8];
    assert!(headings.starts_with("collection ") && headings.ends_with(" read us"), "{headings}");
    assert_eq!(row.rfind('-'), headings.find("read us"), "{row}");
}

#[test]
fn the_graph_is_scaled_to_the_largest_visible_rate() {
    let history = VecDeque::from([1000, 0, 1, 8, 12, 16]);
    assert_eq!(render_graph(&history, 5, 2), ["   ▄█", " ▁███"]);
    assert_eq!(render_graph(&VecDeque::from([0, 0]), 5, 1), ["  "]);
}
