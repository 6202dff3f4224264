//! `top`: live statistics in the terminal. Rates are differences between two samples, so the first sample has none.
//! While another process is writing, each sample reopens the database, because a reader only sees the records that
//! were sealed when it was opened.

mod terminal;
mod view;

use std::time::Duration;

use blockdb::{CollectionStats, DatabaseStats, Db, Error, Result};
use clap::Args;
use crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers};

use self::terminal::Terminal;
use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::Output;
use crate::stopwatch::Stopwatch;

/// Maximum number of collections to sample. No terminal shows more lines.
const COLLECTIONS_MAX: usize = 100;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb top
  blockdb top --interval 5

Press q to quit. For programs, use blockdb --output json stats, or /metrics of a server.")]
pub struct TopCommand {
    /// Interval between samples in seconds
    #[arg(long, default_value_t = 1, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=3600))]
    interval: u32,
}

/// The statistics at one moment.
#[derive(Clone, Debug)]
struct StatsSample {
    elapsed: Duration,
    database: DatabaseStats,
    collections: Vec<CollectionStats>,
}

impl StatsSample {
    fn collect(db: &Db, stopwatch: Stopwatch) -> Result<StatsSample> {
        let mut infos = db.collections("")?;
        infos.sort_by_key(|info| std::cmp::Reverse(info.records));
        infos.truncate(COLLECTIONS_MAX);
        // A collection that was dropped meanwhile has no statistics.
        let stats = infos.iter().filter_map(|info| db.collection(&info.name).stats().ok());
        let collections = stats.collect();
        Ok(StatsSample { elapsed: stopwatch.elapsed(), database: db.stats()?, collections })
    }
}

impl TopCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        if output.is_json() || !output.is_terminal() {
            return Err(Error::invalid("top is for terminals; blockdb stats prints figures").into());
        }
        let db = cli.open_read_only_or_connect()?;
        let stopwatch = Stopwatch::start();
        let mut screen =
            view::Screen::new(cli.db.display().to_string(), StatsSample::collect(&db, stopwatch)?);
        let mut terminal = Terminal::enter()?;
        let outcome = loop {
            if let Err(error) = terminal.draw(|width, height| screen.lines(width, height)) {
                break Err(error.into());
            }
            match wait_for_next_action(Duration::from_secs(self.interval.into()), stopwatch) {
                Ok(NextAction::Quit) => break Ok(()),
                Ok(NextAction::Redraw) => continue,
                Ok(NextAction::Sample) => {}
                Err(error) => break Err(error.into()),
            }
            match StatsSample::collect(&db, stopwatch) {
                Ok(sample) => screen.push_sample(sample),
                Err(error) => break Err(error.into()),
            }
        };
        terminal.leave()?;
        outcome
    }
}

/// The action after waiting.
enum NextAction {
    Quit,
    Redraw,
    Sample,
}

/// Waits until the next sample is due, or until a key press or resize needs a reaction.
fn wait_for_next_action(interval: Duration, stopwatch: Stopwatch) -> std::io::Result<NextAction> {
    let deadline = stopwatch.elapsed() + interval;
    while let Some(remaining) =
        deadline.checked_sub(stopwatch.elapsed()).filter(|remaining| !remaining.is_zero())
    {
        if !event::poll(remaining)? {
            break;
        }
        match event::read()? {
            Event::Key(key) if key.kind == KeyEventKind::Press => {
                let has_ctrl = key.modifiers.contains(KeyModifiers::CONTROL);
                match key.code {
                    KeyCode::Char('q') | KeyCode::Esc => return Ok(NextAction::Quit),
                    KeyCode::Char('c') if has_ctrl => return Ok(NextAction::Quit),
                    _ => {}
                }
            }
            Event::Resize(..) => return Ok(NextAction::Redraw),
            _ => {}
        }
    }
    Ok(NextAction::Sample)
}
