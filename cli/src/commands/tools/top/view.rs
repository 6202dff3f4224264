//! The screen of `top`: statistics of the database at the top, below them its collections, largest first.

use std::collections::VecDeque;

use blockdb::database::stats::CollectionStats;
use indicatif::{HumanBytes, HumanCount};
use ratatui::Frame;
use ratatui::layout::{Constraint, Layout};
use ratatui::style::{Modifier, Style};
use ratatui::text::Line;
use ratatui::widgets::{Block, Borders, Paragraph, Row, Sparkline, Table};

use super::Look;
use crate::output::printable;

/// Number of samples whose rates are kept for the graph. No terminal is wider.
const HISTORY_MAX: usize = 500;
const WRITES: [&str; 2] = ["insert", "put"];
const READS: [&str; 3] = ["get", "scan", "find"];

/// The content of the screen.
pub struct Screen {
    title: String,
    before: Option<Look>,
    now: Look,
    /// Records written per second, newest last.
    history: VecDeque<u64>,
}

impl Screen {
    pub fn new(title: String, now: Look) -> Self {
        Screen { title, before: None, now, history: VecDeque::new() }
    }

    /// Adds a sample.
    pub fn show(&mut self, look: Look) {
        self.before = Some(std::mem::replace(&mut self.now, look));
        let records = |look: &Look| look.collections.iter().map(|one| one.records).sum();
        let rate = self.rate(records);
        if self.history.len() == HISTORY_MAX {
            self.history.pop_front();
        }
        self.history.push_back(rate);
    }

    /// Growth of `sum` per second since the previous sample.
    fn rate(&self, sum: impl Fn(&Look) -> u64) -> u64 {
        let Some(before) = &self.before else { return 0 };
        let seconds = (self.now.at - before.at).as_secs_f64().max(1e-3);
        (sum(&self.now).saturating_sub(sum(before)) as f64 / seconds).round() as u64
    }

    pub fn draw(&self, frame: &mut Frame<'_>) {
        let areas =
            Layout::vertical([Constraint::Length(6), Constraint::Length(5), Constraint::Min(3)]);
        let [figures, history, collections] = areas.areas(frame.area());
        let title = format!(" blockdb top: {} (q ends) ", printable(&self.title));
        let block = Block::new().borders(Borders::TOP).title(title);
        frame.render_widget(Paragraph::new(self.figures()).block(block), figures);
        let width = history.width as usize;
        let shown = self.history.iter().skip(self.history.len().saturating_sub(width));
        let block = Block::new().borders(Borders::TOP).title(" records written per second ");
        frame.render_widget(Sparkline::default().block(block).data(shown.copied()), history);
        frame.render_widget(self.collections(), collections);
    }

    fn figures(&self) -> Vec<Line<'static>> {
        let stats = &self.now.database;
        let calls = |look: &Look, kinds: &[&str]| {
            look.collections.iter().map(|one| count(one, kinds)).sum::<u64>()
        };
        let reads = self.rate(|look| calls(look, &READS));
        let writes = self.rate(|look| calls(look, &WRITES));
        let (hits, misses) = (stats.cache_hits, stats.cache_misses);
        let hit_share = match hits + misses {
            0 => "-".to_owned(),
            all => format!("{:.1} %", hits as f64 * 100.0 / all as f64),
        };
        let mean_ms = |us: u64, count: u64| us as f64 / 1000.0 / count.max(1) as f64;
        let bytes = |bytes: u64| HumanBytes(bytes).to_string();
        let transactions = &stats.transactions;
        [
            format!(
                "calls/s    {} writes, {} reads; cache hits {hit_share}",
                HumanCount(writes),
                HumanCount(reads)
            ),
            format!(
                "log        {}, {} syncs/s of {:.2} ms, durability {}",
                bytes(stats.log_bytes),
                HumanCount(self.rate(|look| look.database.log_syncs.count)),
                mean_ms(stats.log_syncs.total_us, stats.log_syncs.count),
                stats.durability
            ),
            format!(
                "memory     {} of {}: cache {}, memtables {}, pending {}",
                bytes(stats.cache_bytes + stats.memtable_bytes + stats.pending_bytes),
                bytes(stats.memory_bytes_max),
                bytes(stats.cache_bytes),
                bytes(stats.memtable_bytes),
                bytes(stats.pending_bytes)
            ),
            format!(
                "tables     {} flushes, {} compactions, {} stalls; at most {} on level 0",
                HumanCount(stats.flushes.count),
                HumanCount(stats.compactions.count),
                HumanCount(stats.stalls.count),
                stats.level0_tables_max
            ),
            format!(
                "txns       {} open, {} committed, {} rolled back, {} failed",
                transactions.active,
                HumanCount(transactions.committed),
                HumanCount(transactions.rolled_back),
                HumanCount(transactions.expired + transactions.deadlocks + transactions.failed)
            ),
        ]
        .map(Line::from)
        .into()
    }

    fn collections(&self) -> Table<'static> {
        let rows = self.now.collections.iter().map(|one| {
            let of = |look: &Look| {
                let found = look.collections.iter().find(|each| each.collection == one.collection);
                found.cloned().unwrap_or_default()
            };
            Row::new([
                printable(&one.collection),
                HumanCount(one.keys).to_string(),
                HumanBytes(one.ledger_bytes + one.table_bytes).to_string(),
                HumanCount(self.rate(|look| of(look).records)).to_string(),
                HumanCount(self.rate(|look| count(&of(look), &READS))).to_string(),
                HumanCount(one.growth.leaves_last_hour).to_string(),
                latency(one, &WRITES),
                latency(one, &READS),
            ])
        });
        let headings = [
            "collection",
            "documents",
            "size",
            "records/s",
            "reads/s",
            "last hour",
            "write us",
            "read us",
        ];
        let widths = [Constraint::Min(12)].into_iter().chain([Constraint::Length(11); 7]);
        Table::new(rows, widths)
            .header(Row::new(headings).style(Style::new().add_modifier(Modifier::BOLD)))
            .block(Block::new().borders(Borders::TOP))
    }
}

fn count(stats: &CollectionStats, kinds: &[&str]) -> u64 {
    kinds.iter().filter_map(|kind| stats.operations.get(*kind)).map(|one| one.count).sum()
}

/// Mean duration of these operations in microseconds, since counting began.
fn latency(stats: &CollectionStats, kinds: &[&str]) -> String {
    let total_us: u64 =
        kinds.iter().filter_map(|kind| stats.operations.get(*kind)).map(|one| one.total_us).sum();
    match count(stats, kinds) {
        0 => "-".to_owned(),
        count => HumanCount(total_us / count).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use blockdb::{Db, doc};
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    use super::*;
    use crate::stopwatch::Stopwatch;

    #[test]
    fn rates_are_computed_from_the_difference_between_two_samples() {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path().join("data")).unwrap();
        let events = db.create_collection("events", Default::default()).unwrap();
        let look = |at_s: u64| {
            let taken = Look::take(&db, Stopwatch::start()).unwrap();
            Look { at: Duration::from_secs(at_s), ..taken }
        };
        let mut screen = Screen::new("a\u{1b}b".to_owned(), look(0));
        for n in 0..30 {
            events.insert(doc! { "n": n }).unwrap();
        }
        events.get("missing").unwrap();
        screen.show(look(2));
        let mut terminal = Terminal::new(TestBackend::new(110, 16)).unwrap();
        terminal.draw(|frame| screen.draw(frame)).unwrap();
        let shown = terminal.backend().to_string();
        assert!(shown.contains("blockdb top: a\\u{1b}b"), "{shown}");
        assert!(shown.contains("15 writes, 1 reads"), "{shown}");
        let row = shown.lines().find(|line| line.contains("events ")).unwrap();
        let cells: Vec<&str> = row.split_whitespace().collect();
        // Name, documents, size with its unit, records and reads per second.
        assert_eq!((cells[1], cells[4], cells[5]), ("30", "15", "1"), "{row}");
    }
}
