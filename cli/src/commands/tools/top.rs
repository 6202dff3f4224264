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
use crate::exit::Outcome;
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
pub struct Top {
    /// Interval between samples in seconds
    #[arg(long, default_value_t = 1, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=3600))]
    interval: u32,
}

/// The statistics at one moment.
#[derive(Clone, Debug)]
struct Look {
    at: Duration,
    database: DatabaseStats,
    collections: Vec<CollectionStats>,
}

impl Look {
    fn take(db: &Db, clock: Stopwatch) -> Result<Look> {
        let mut infos = db.collections("")?;
        infos.sort_by_key(|info| std::cmp::Reverse(info.records));
        infos.truncate(COLLECTIONS_MAX);
        // A collection that was dropped meanwhile has no statistics.
        let stats = infos.iter().filter_map(|info| db.collection(&info.name).stats().ok());
        let collections = stats.collect();
        Ok(Look { at: clock.elapsed(), database: db.stats()?, collections })
    }
}

impl Top {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> Outcome {
        if output.is_json() || !output.is_terminal() {
            return Err(Error::invalid("top is for terminals; blockdb stats prints figures").into());
        }
        let mut db = cli.open_files()?;
        let clock = Stopwatch::start();
        let mut screen = view::Screen::new(cli.db.display().to_string(), Look::take(&db, clock)?);
        let mut terminal = Terminal::enter()?;
        let ended = loop {
            if let Err(error) = terminal.draw(|width, height| screen.lines(width, height)) {
                break Err(error.into());
            }
            match wait(Duration::from_secs(self.interval.into()), clock) {
                Ok(Next::End) => break Ok(()),
                Ok(Next::Draw) => continue,
                Ok(Next::Look) => {}
                Err(error) => break Err(error.into()),
            }
            let looked = match db.is_beside_writer() {
                true => cli.open_files().and_then(|fresh| {
                    db = fresh;
                    Look::take(&db, clock)
                }),
                false => Look::take(&db, clock),
            };
            match looked {
                Ok(look) => screen.show(look),
                Err(error) => break Err(error.into()),
            }
        };
        terminal.leave()?;
        ended
    }
}

/// The action after waiting.
enum Next {
    End,
    Draw,
    Look,
}

/// Waits until the next sample is due, or until a key press or resize needs a reaction.
fn wait(interval: Duration, clock: Stopwatch) -> std::io::Result<Next> {
    let until = clock.elapsed() + interval;
    while let Some(left) = until.checked_sub(clock.elapsed()).filter(|left| !left.is_zero()) {
        if !event::poll(left)? {
            break;
        }
        match event::read()? {
            Event::Key(key) if key.kind == KeyEventKind::Press => {
                let interrupts = key.modifiers.contains(KeyModifiers::CONTROL);
                match key.code {
                    KeyCode::Char('q') | KeyCode::Esc => return Ok(Next::End),
                    KeyCode::Char('c') if interrupts => return Ok(Next::End),
                    _ => {}
                }
            }
            Event::Resize(..) => return Ok(Next::Draw),
            _ => {}
        }
    }
    Ok(Next::Look)
}
