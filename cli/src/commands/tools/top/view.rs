//! The screen of `top`: statistics of the database at the top, below them its collections, largest first.

use std::collections::VecDeque;

use blockdb::CollectionStats;
use indicatif::{HumanBytes, HumanCount};

use super::StatsSample;
use super::terminal::{ScreenLine, pad_or_truncate};
use crate::output::escape_control_chars;

/// Number of samples whose rates are kept for the graph. No terminal is wider.
const HISTORY_MAX: usize = 500;
const WRITE_OPS: [&str; 2] = ["insert", "put"];
const READ_OPS: [&str; 3] = ["get", "scan", "find"];
const HEADINGS: [&str; 8] =
    ["collection", "documents", "size", "records/s", "reads/s", "last hour", "write us", "read us"];
/// Width of the column of names on a narrow terminal.
const NAME_WIDTH_MIN: usize = 12;
/// Width of a column of numbers on a wide terminal. It leaves room, so that columns stay in place when numbers change.
const NUMBER_WIDTH: usize = 11;
/// Height of the table with one collection, including its rule and headings.
const TABLE_HEIGHT_MIN: usize = 3;
const GRAPH_HEIGHT_MAX: usize = 4;
/// The cells of the graph, from empty to full in eighths.
const BARS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// The content of the screen.
pub struct Screen {
    title: String,
    previous: Option<StatsSample>,
    current: StatsSample,
    /// Records written per second, newest last.
    write_rate_history: VecDeque<u64>,
}

impl Screen {
    pub fn new(title: String, current: StatsSample) -> Self {
        Screen { title, previous: None, current, write_rate_history: VecDeque::new() }
    }

    /// Adds a sample.
    pub fn push_sample(&mut self, sample: StatsSample) {
        self.previous = Some(std::mem::replace(&mut self.current, sample));
        let records =
            |sample: &StatsSample| sample.collections.iter().map(|stats| stats.records).sum();
        let rate = self.rate(records);
        if self.write_rate_history.len() == HISTORY_MAX {
            self.write_rate_history.pop_front();
        }
        self.write_rate_history.push_back(rate);
    }

    /// Growth of `counter` per second since the previous sample.
    fn rate(&self, counter: impl Fn(&StatsSample) -> u64) -> u64 {
        let Some(previous) = &self.previous else { return 0 };
        let seconds = (self.current.elapsed - previous.elapsed).as_secs_f64().max(1e-3);
        (counter(&self.current).saturating_sub(counter(previous)) as f64 / seconds).round() as u64
    }

    /// The lines for a terminal of this size. None is wider than `width`, and there are at most `height`.
    pub fn lines(&self, width: usize, height: usize) -> Vec<ScreenLine> {
        let horizontal_rule = |title: &str| format!("{title}{}", "─".repeat(width));
        let mut texts = vec![horizontal_rule(&format!(
            " blockdb top: {} (q ends) ",
            escape_control_chars(&self.title)
        ))];
        texts.extend(self.stats_lines());

        // On a low terminal, the graph shrinks before the table does.
        let spare_height = height.saturating_sub(texts.len() + 1 + TABLE_HEIGHT_MIN);
        if spare_height > 0 {
            texts.push(horizontal_rule(" records written per second "));
            texts.extend(render_graph(
                &self.write_rate_history,
                width,
                spare_height.min(GRAPH_HEIGHT_MAX),
            ));
        }

        texts.push(horizontal_rule(""));
        let headings_index = texts.len();
        texts.extend(render_table(&self.collection_rows(), width));

        let line =
            |(index, text): (usize, &String)| ScreenLine::new(text, width, index == headings_index);
        texts.iter().take(height).enumerate().map(line).collect()
    }

    fn stats_lines(&self) -> [String; 5] {
        let stats = &self.current.database;
        let calls = |sample: &StatsSample, kinds: &[&str]| {
            sample.collections.iter().map(|stats| operation_count(stats, kinds)).sum::<u64>()
        };
        let reads = self.rate(|sample| calls(sample, &READ_OPS));
        let writes = self.rate(|sample| calls(sample, &WRITE_OPS));
        let hits = stats.cache_hits;
        let misses = stats.cache_misses;
        let hit_share = match hits + misses {
            0 => "-".to_owned(),
            lookups => format!("{:.1} %", hits as f64 * 100.0 / lookups as f64),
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
                HumanCount(self.rate(|sample| sample.database.log_syncs.count)),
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
    }

    /// The cells of the table, beginning with the headings.
    fn collection_rows(&self) -> Vec<[String; HEADINGS.len()]> {
        let rows = self.current.collections.iter().map(|collection| {
            let stats_in = |sample: &StatsSample| {
                let found = sample
                    .collections
                    .iter()
                    .find(|stats| stats.collection == collection.collection);
                found.cloned().unwrap_or_default()
            };
            [
                escape_control_chars(&collection.collection),
                HumanCount(collection.keys).to_string(),
                HumanBytes(collection.ledger_bytes + collection.table_bytes).to_string(),
                HumanCount(self.rate(|sample| stats_in(sample).records)).to_string(),
                HumanCount(self.rate(|sample| operation_count(&stats_in(sample), &READ_OPS)))
                    .to_string(),
                HumanCount(collection.growth.leaves_last_hour).to_string(),
                mean_latency_text(collection, &WRITE_OPS),
                mean_latency_text(collection, &READ_OPS),
            ]
        });
        std::iter::once(HEADINGS.map(str::to_owned)).chain(rows).collect()
    }
}

/// Draws a bar for each of the last `width` rates, top line first. The largest of these rates fills the height.
fn render_graph(history: &VecDeque<u64>, width: usize, height: usize) -> Vec<String> {
    let visible_rates = history.range(history.len().saturating_sub(width)..);
    let peak = visible_rates.clone().copied().max().unwrap_or(0).max(1);
    let eighths = |rate: u64| (u128::from(rate) * 8 * height as u128 / u128::from(peak)) as usize;
    let cell = |rate: u64, level: usize| BARS[eighths(rate).saturating_sub(8 * level).min(8)];
    (0..height)
        .rev()
        .map(|level| visible_rates.clone().map(|rate| cell(*rate, level)).collect())
        .collect()
}

/// Aligns the cells in columns. The names get the width that the numbers leave, and are cut to it.
fn render_table(rows: &[[String; HEADINGS.len()]], width: usize) -> Vec<String> {
    // Numbers and headings are ASCII, so their length is their width. A space precedes each.
    let column_width = width.saturating_sub(NAME_WIDTH_MIN) / (HEADINGS.len() - 1);
    let width_min = column_width.saturating_sub(1).min(NUMBER_WIDTH);
    let widths: Vec<usize> = (1..HEADINGS.len())
        .map(|column| rows.iter().map(|row| row[column].len()).fold(width_min, usize::max))
        .collect();
    let numbers_width = widths.iter().sum::<usize>() + widths.len();
    let name_width = width.saturating_sub(numbers_width).max(NAME_WIDTH_MIN);

    let align = |row: &[String; HEADINGS.len()]| {
        let cells = row.iter().zip(std::iter::once(&name_width).chain(&widths));
        cells.map(|(cell, width)| pad_or_truncate(cell, *width)).collect::<Vec<_>>().join(" ")
    };
    rows.iter().map(align).collect()
}

fn operation_count(stats: &CollectionStats, kinds: &[&str]) -> u64 {
    kinds
        .iter()
        .filter_map(|kind| stats.operations.get(*kind))
        .map(|operation| operation.count)
        .sum()
}

/// Mean duration of these operations in microseconds, since counting began.
fn mean_latency_text(stats: &CollectionStats, kinds: &[&str]) -> String {
    let total_us: u64 = kinds
        .iter()
        .filter_map(|kind| stats.operations.get(*kind))
        .map(|operation| operation.total_us)
        .sum();
    match operation_count(stats, kinds) {
        0 => "-".to_owned(),
        count => HumanCount(total_us / count).to_string(),
    }
}

#[cfg(test)]
mod tests;
