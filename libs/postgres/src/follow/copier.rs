//! Reads the tables that need a copy, in short ranges of their keys. Each range is one statement on one table, and is
//! followed by a mark in the WAL.

use std::collections::VecDeque;
use std::sync::mpsc::SyncSender;

use blockdb::{Document, Object, Result, Timestamp};

use super::Follower;
use super::prepare::Catalog;
use super::selection::read_problem;
use super::stream::Link;
use crate::client::{Connection, Mode, identifier, literal};
use crate::history::followed::Followed;
use crate::history::layout::Layout;
use crate::history::revision::document;
use crate::lsn::Lsn;
use crate::pgoutput::Cell;
use crate::source::supervisor::{Supervisor, open_transaction};
use crate::source::table::{Column, Drift, Table};
use crate::source::{NOW_US, catalog, evaluate, is_locked_out, refuse, select, server};
use crate::threads::pause_ms;
use crate::values::Types;

/// The number of rows of a range adapts, so that it stays below this time and size.
const RANGE_US: u64 = 100_000;
const RANGE_BYTES: usize = 4 << 20;
const ROWS_FIRST: usize = 256;
const ROWS_MAX: usize = 8192;
/// The pause of a table after a lock, and after an error that needs a person.
const RETRY_US: u64 = 200_000;
const FAILED_US: u64 = 5_000_000;
/// A wait is reported after this time.
const PATIENCE_US: u64 = 2_000_000;

/// Rows as they were at one moment before `mark`.
pub(super) struct Range {
    pub table: usize,
    pub mark: Lsn,
    /// The `_change` of its rows.
    pub change: Object,
    pub rows: Vec<(String, Document)>,
    /// The columns of the last key. `None` at the end of the table.
    pub after: Option<Vec<String>>,
}

/// A table that is being read.
pub(super) struct Task<'a> {
    table: usize,
    followed: &'a Followed,
    after: Option<Vec<String>>,
    limit: usize,
    /// The transactions that were writing to it when the copy began, and are still open. `None` before the first look.
    writers: Option<Vec<Writing>>,
    due_us: u64,
    moved_us: u64,
}

#[derive(serde::Deserialize)]
struct Writing {
    transaction: String,
    pid: u32,
}

impl<'a> Task<'a> {
    pub fn new(
        table: usize,
        followed: &'a Followed,
        after: Option<Vec<String>>,
        now_us: u64,
    ) -> Self {
        let writers = after.as_ref().map(|_| Vec::new());
        Task {
            table,
            followed,
            after,
            limit: ROWS_FIRST,
            writers,
            due_us: now_us,
            moved_us: now_us,
        }
    }

    /// The process of an open transaction whose changes the stream may lack. A range must not be read before its end.
    fn awaited(&mut self, sql: &mut Connection) -> Result<Option<u32>> {
        if self.writers.as_ref().is_none_or(|writers| !writers.is_empty()) {
            let table = &self.followed.table;
            let partitions = table.partitions.iter().map(|it| format!(", '{}'", it.oid));
            let query = format!(
                "SELECT virtualtransaction AS transaction, coalesce(pid, 0) AS pid FROM pg_locks \
                 WHERE relation IN ('{}'{}) AND mode = 'RowExclusiveLock' AND granted \
                 AND database = (SELECT oid FROM pg_database WHERE datname = current_database())",
                table.oid,
                partitions.collect::<String>()
            );
            let mut open: Vec<Writing> = select(sql, &query)?;
            let is_earlier = |now: &Writing, then: &Vec<Writing>| {
                then.iter().any(|it| it.transaction == now.transaction)
            };
            open.retain(|now| self.writers.as_ref().is_none_or(|then| is_earlier(now, then)));
            self.writers = Some(open);
        }
        Ok(self.writers.iter().flatten().next().map(|writer| writer.pid))
    }
}

pub(super) struct Copier<'a> {
    pub follower: Follower<'a>,
    pub link: &'a Link,
    pub catalog: &'a Catalog,
    /// They take turns, so that a large or locked table does not hold up the others.
    pub tasks: VecDeque<Task<'a>>,
    pub ranges: SyncSender<Range>,
}

impl Copier<'_> {
    /// Returns when all tables are read, or when the stream has ended. A failure only delays its table.
    pub fn run(mut self) {
        let supervisor =
            Supervisor { stop: self.link.end(), ..self.follower.supervisor(&self.catalog.server) };
        while self.wait_for_turn() {
            let session = supervisor.connect(Mode::Sql).and_then(|mut sql| {
                let types = Types::load(&mut sql)?;
                supervisor.giving_way(sql, 1, |sql| {
                    while self.wait_for_turn() {
                        self.take_turn(sql, &types)?;
                    }
                    Ok(())
                })
            });
            if let Err(error) = session {
                self.postpone(error.detail(), if error.retryable() { RETRY_US } else { FAILED_US });
            }
        }
    }

    /// Brings a task that is due to the front. Returns false at the end.
    fn wait_for_turn(&mut self) -> bool {
        while !self.tasks.is_empty() && !self.link.has_ended() {
            let now_us = self.follower.progress.now_us();
            match self.tasks.iter().position(|task| task.due_us <= now_us) {
                Some(at) => {
                    self.tasks.rotate_left(at);
                    return true;
                }
                None => pause_ms(10),
            }
        }
        false
    }

    fn postpone(&mut self, reason: &str, pause_us: u64) {
        let task = &mut self.tasks[0];
        let progress = self.follower.progress;
        task.due_us = progress.now_us() + pause_us;
        if task.due_us - task.moved_us > PATIENCE_US && !self.link.has_ended() {
            let name = task.followed.table.name.to_string();
            progress.set_problem(name.clone(), Some(format!("the copy of {name} waits: {reason}")));
        }
    }

    fn take_turn(&mut self, sql: &mut Connection, types: &Types) -> Result<()> {
        if let Some(pid) = self.tasks[0].awaited(sql)? {
            self.postpone(&format!("it must begin after {}", open_transaction(pid)), RETRY_US / 4);
            return Ok(());
        }
        let Some(range) = self.read(sql, types)? else {
            self.postpone("a migration has locked or changed the table", RETRY_US);
            return Ok(());
        };
        let mut task = self.tasks.pop_front().expect("it is the turn of a task");
        self.follower.progress.set_problem(task.followed.table.name.to_string(), None);
        task.after.clone_from(&range.after);
        // The sending fails if the writer has ended, and the writer reports its own error.
        if self.ranges.send(range).is_ok() && task.after.is_some() {
            task.moved_us = self.follower.progress.now_us();
            self.tasks.push_back(task);
        }
        Ok(())
    }

    /// Reads the next range. Returns `None` if a migration is in the way.
    fn read(&mut self, sql: &mut Connection, types: &Types) -> Result<Option<Range>> {
        let task = &mut self.tasks[0];
        let progress = self.follower.progress;
        let followed = task.followed;
        let described = self.catalog.of(task.followed);
        let table = &followed.table;
        refuse(&described.denials)?;
        refuse(read_problem(followed, described, &self.catalog.server).as_slice())?;
        let columns: Vec<&Column> = followed.stored(table).collect();
        let query = range_query(table, &columns, task.after.as_deref(), task.limit);

        // The transaction ends before the first row is sent. So a follower that stops reading holds no lock.
        let query = format!(
            "CLOSE ALL; {} DECLARE found NO SCROLL CURSOR WITH HOLD FOR {query}; COMMIT; FETCH ALL found",
            described.lock()
        );
        let mut rows = Vec::<Vec<Option<Vec<u8>>>>::new();
        let mut bytes = 0;
        let begun_us = progress.now_us();
        let read = sql.query_each(&query, |row| {
            if bytes < RANGE_BYTES {
                bytes += row
                    .iter()
                    .map(|cell| cell.map_or(0, <[u8]>::len) + size_of::<Vec<u8>>())
                    .sum::<usize>();
                rows.push(row.iter().map(|cell| cell.map(<[u8]>::to_vec)).collect());
            }
            Ok(())
        });
        let is_slow = progress.now_us() - begun_us > RANGE_US;
        if is_locked_out(sql) {
            return Ok(None);
        }
        // The mark precedes the check of the definition, so that the rows have all migrations before their position.
        let time_us = evaluate(sql, NOW_US)?;
        let mark = server::mark(sql)?;
        // Under another definition, the names can mean other columns, such as an excluded one.
        let is_same = |now: Table| {
            now.name == table.name && table.drift(&now, &Default::default()) == Drift::None
        };
        if !catalog::by_oid(sql, table.oid)?.is_some_and(is_same) {
            return Ok(None);
        }
        // The cursor may have exceeded `temp_file_limit`.
        read.inspect_err(|_| task.limit = task.limit.div_ceil(8))?;
        let is_last = rows.len() < task.limit && bytes < RANGE_BYTES;
        let fitting = (rows.len() * (RANGE_BYTES * 3 / 4) / bytes.max(1)).clamp(1, ROWS_MAX);
        task.limit =
            fitting.min(if is_slow { ROWS_FIRST.max(task.limit / 2) } else { task.limit * 2 });

        let mut change = Object::new();
        change.insert("op", "snapshot");
        change.insert("lsn", mark.to_string());
        change.insert("time", Timestamp::from_micros(time_us));
        let after = rows.last().filter(|_| !is_last).map(|row| {
            let cells = |name| columns.iter().zip(row).filter(move |(it, _)| it.name == name);
            let key = table.order.iter().flat_map(|(name, _)| cells(name.as_str()));
            key.map(|(_, cell)| {
                String::from_utf8_lossy(cell.as_deref().unwrap_or_default()).into_owned()
            })
            .collect()
        });
        let layout = Layout::of_columns(table, &columns, types)?;
        let convert = |row: Vec<Option<Vec<u8>>>| {
            let cells: Vec<Cell<'_>> =
                row.iter().map(|it| it.as_deref().map_or(Cell::Null, Cell::Text)).collect();
            Ok((
                layout.key(&cells, None)?,
                document(layout.fields(&cells, None)?.0, change.clone())?,
            ))
        };
        let rows = rows.into_iter().map(convert).collect::<Result<_>>()?;
        Ok(Some(Range { table: task.table, mark, change, rows, after }))
    }
}

/// Selects the rows that follow the key `after` in the key's index. Operators are named with their schemas, because a type
/// of an extension would otherwise be compared as text, but sorted by its own rules.
fn range_query(
    table: &Table,
    columns: &[&Column],
    after: Option<&[String]>,
    limit: usize,
) -> String {
    let names: Vec<String> = columns.iter().map(|column| identifier(&column.name)).collect();
    let key: Vec<String> = table.order.iter().map(|(name, _)| identifier(name)).collect();
    let operator =
        |at: usize, sign: &str| format!("OPERATOR({}.{sign})", identifier(&table.order[at].1));
    let condition = after.map_or_else(
        || "true".to_owned(),
        |after| {
            let values: Vec<String> = after.iter().map(|value| literal(value)).collect();
            if table.order.iter().all(|(_, schema)| *schema == table.order[0].1) {
                return format!(
                    "({}) {} ({})",
                    key.join(", "),
                    operator(0, ">"),
                    values.join(", ")
                );
            }
            (0..key.len()).rev().fold("false".to_owned(), |rest, at| {
                let is = |sign| format!("{} {} {}", key[at], operator(at, sign), values[at]);
                format!("({} AND ({} OR {rest}))", is(">="), is(">"))
            })
        },
    );
    let names = names.join(", ");
    let rows = table.rows_sql();
    let key = key.join(", ");
    format!("SELECT {names} FROM {rows} WHERE {condition} ORDER BY {key} LIMIT {limit}")
}
