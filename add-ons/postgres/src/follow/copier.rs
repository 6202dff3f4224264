//! Reads the tables that need a copy, in short ranges of their keys. Each range is one statement on one table, and is
//! followed by a mark in the WAL.

use std::collections::VecDeque;
use std::sync::mpsc::SyncSender;

use blockdb::{Document, Object, Result, Timestamp};

use super::FollowerContext;
use super::prepare::CatalogSnapshot;
use super::selection::read_permission_problem;
use super::stream::SharedStreamState;
use crate::client::{Connection, ConnectionMode, quote_identifier, quote_literal};
use crate::history::followed_table::FollowedTable;
use crate::history::revision::encode_revision;
use crate::history::row_layout::RowLayout;
use crate::lsn::Lsn;
use crate::pgoutput::Cell;
use crate::scoped_threads::sleep_ms;
use crate::source::statement_supervisor::{StatementSupervisor, describe_open_transaction};
use crate::source::table::{Column, DefinitionChange, Table};
use crate::source::{
    NOW_US_SQL, catalog, fail_on_problems, is_lock_not_available, query_rows, query_scalar, server,
};
use crate::values::TypeCatalog;

/// The number of rows of a range adapts, so that it stays below this time and size.
const RANGE_DURATION_US_MAX: u64 = 100_000;
const RANGE_BYTES_MAX: usize = 4 << 20;
const INITIAL_RANGE_ROWS: usize = 256;
const RANGE_ROWS_MAX: usize = 8192;
/// The pause of a table after a lock, and after an error that needs a person.
const RETRY_DELAY_US: u64 = 200_000;
const FAILURE_DELAY_US: u64 = 5_000_000;
/// A wait is reported after this time.
const REPORT_WAIT_AFTER_US: u64 = 2_000_000;

/// Rows as they were at one moment before `watermark_lsn`.
pub(super) struct CopiedRange {
    pub table_index: usize,
    pub watermark_lsn: Lsn,
    /// The `_change` of its rows.
    pub change_metadata: Object,
    pub rows: Vec<(String, Document)>,
    /// The columns of the last key. `None` at the end of the table.
    pub last_key: Option<Vec<String>>,
}

/// A table that is being read.
pub(super) struct CopyTask<'a> {
    table_index: usize,
    followed: &'a FollowedTable,
    last_key: Option<Vec<String>>,
    row_limit: usize,
    /// The transactions that were writing to it when the copy began, and are still open. `None` before the first
    /// check.
    open_writers: Option<Vec<OpenWriteTransaction>>,
    next_attempt_us: u64,
    last_progress_us: u64,
}

#[derive(serde::Deserialize)]
struct OpenWriteTransaction {
    transaction: String,
    pid: u32,
}

impl<'a> CopyTask<'a> {
    pub fn new(
        table_index: usize,
        followed: &'a FollowedTable,
        last_key: Option<Vec<String>>,
        now_us: u64,
    ) -> Self {
        let open_writers = last_key.as_ref().map(|_| Vec::new());
        CopyTask {
            table_index,
            followed,
            last_key,
            row_limit: INITIAL_RANGE_ROWS,
            open_writers,
            next_attempt_us: now_us,
            last_progress_us: now_us,
        }
    }

    /// The process of an open transaction whose changes the stream may lack. A range must not be read before its end.
    fn find_blocking_pid(&mut self, conn: &mut Connection) -> Result<Option<u32>> {
        if self.open_writers.as_ref().is_none_or(|writers| !writers.is_empty()) {
            let table = &self.followed.table;
            let partitions = table.partitions.iter().map(|it| format!(", '{}'", it.oid));
            let query = format!(
                "SELECT virtualtransaction AS transaction, coalesce(pid, 0) AS pid FROM pg_locks \
                 WHERE relation IN ('{}'{}) AND mode = 'RowExclusiveLock' AND granted \
                 AND database = (SELECT oid FROM pg_database WHERE datname = current_database())",
                table.oid,
                partitions.collect::<String>()
            );
            let mut open_writers: Vec<OpenWriteTransaction> = query_rows(conn, &query)?;
            let is_known_writer =
                |open_writer: &OpenWriteTransaction, known_writers: &Vec<OpenWriteTransaction>| {
                    known_writers.iter().any(|it| it.transaction == open_writer.transaction)
                };
            open_writers.retain(|open_writer| {
                self.open_writers
                    .as_ref()
                    .is_none_or(|known_writers| is_known_writer(open_writer, known_writers))
            });
            self.open_writers = Some(open_writers);
        }
        Ok(self.open_writers.iter().flatten().next().map(|writer| writer.pid))
    }
}

pub(super) struct Copier<'a> {
    pub follower: FollowerContext<'a>,
    pub shared: &'a SharedStreamState,
    pub catalog: &'a CatalogSnapshot,
    /// They run round-robin, so that a large or locked table does not delay the others.
    pub tasks: VecDeque<CopyTask<'a>>,
    pub range_sender: SyncSender<CopiedRange>,
}

impl Copier<'_> {
    /// Returns when all tables are read, or when the stream has ended. A failure only delays its table.
    pub fn run(mut self) {
        let supervisor = StatementSupervisor {
            stop: self.shared.stop_flag(),
            ..self.follower.statement_supervisor(&self.catalog.server)
        };
        while self.wait_for_due_task() {
            let session = supervisor.connect(ConnectionMode::Sql).and_then(|mut conn| {
                let types = TypeCatalog::load(&mut conn)?;
                // The session ends if a migration waits for a table that it reads. The number limits the polls for locks.
                supervisor.run_yielding_to_ddl(conn, 1, |conn| {
                    while self.wait_for_due_task() {
                        self.copy_next_range(conn, &types)?;
                    }
                    Ok(())
                })
            });
            if let Err(error) = session {
                self.postpone(
                    error.detail(),
                    if error.code().retryable() { RETRY_DELAY_US } else { FAILURE_DELAY_US },
                );
            }
        }
    }

    /// Brings a task that is due to the front. Returns false at the end.
    fn wait_for_due_task(&mut self) -> bool {
        while !self.tasks.is_empty() && !self.shared.has_ended() {
            let now_us = self.follower.progress.now_us();
            match self.tasks.iter().position(|task| task.next_attempt_us <= now_us) {
                Some(index) => {
                    self.tasks.rotate_left(index);
                    return true;
                }
                None => sleep_ms(10),
            }
        }
        false
    }

    fn postpone(&mut self, reason: &str, pause_us: u64) {
        let task = &mut self.tasks[0];
        let progress = self.follower.progress;
        task.next_attempt_us = progress.now_us() + pause_us;
        if task.next_attempt_us - task.last_progress_us > REPORT_WAIT_AFTER_US
            && !self.shared.has_ended()
        {
            let name = task.followed.table.name.to_string();
            progress.set_problem(name.clone(), Some(format!("the copy of {name} waits: {reason}")));
        }
    }

    fn copy_next_range(&mut self, conn: &mut Connection, types: &TypeCatalog) -> Result<()> {
        if let Some(pid) = self.tasks[0].find_blocking_pid(conn)? {
            self.postpone(
                &format!("it must begin after {}", describe_open_transaction(pid)),
                RETRY_DELAY_US / 4,
            );
            return Ok(());
        }
        let Some(range) = self.read_range(conn, types)? else {
            self.postpone("a migration has locked or changed the table", RETRY_DELAY_US);
            return Ok(());
        };
        let mut task = self.tasks.pop_front().expect("it is the turn of a task");
        self.follower.progress.set_problem(task.followed.table.name.to_string(), None);
        task.last_key.clone_from(&range.last_key);
        // The sending fails if the writer has ended, and the writer reports its own error.
        if self.range_sender.send(range).is_ok() && task.last_key.is_some() {
            task.last_progress_us = self.follower.progress.now_us();
            self.tasks.push_back(task);
        }
        Ok(())
    }

    /// Reads the next range. Returns `None` if a migration is in the way.
    fn read_range(
        &mut self,
        conn: &mut Connection,
        types: &TypeCatalog,
    ) -> Result<Option<CopiedRange>> {
        let task = &mut self.tasks[0];
        let progress = self.follower.progress;
        let followed = task.followed;
        let table_description = self.catalog.description_of(task.followed);
        let table = &followed.table;
        fail_on_problems(&table_description.permission_problems)?;
        fail_on_problems(
            read_permission_problem(followed, table_description, &self.catalog.server).as_slice(),
        )?;
        let columns: Vec<&Column> = followed.stored_columns(table).collect();
        let query = range_query(table, &columns, task.last_key.as_deref(), task.row_limit);

        // The transaction ends before the first row is sent. So a follower that stops reading holds no lock.
        let query = format!(
            "CLOSE ALL; {} DECLARE found NO SCROLL CURSOR WITH HOLD FOR {query}; COMMIT; FETCH ALL found",
            table_description.lock_sql()
        );
        let mut rows = Vec::<Vec<Option<Vec<u8>>>>::new();
        let mut bytes = 0;
        let start_us = progress.now_us();
        let query_result = conn.query_each(&query, |row| {
            if bytes < RANGE_BYTES_MAX {
                bytes += row
                    .iter()
                    .map(|cell| cell.map_or(0, <[u8]>::len) + size_of::<Vec<u8>>())
                    .sum::<usize>();
                rows.push(row.iter().map(|cell| cell.map(<[u8]>::to_vec)).collect());
            }
            Ok(())
        });
        let is_slow = progress.now_us() - start_us > RANGE_DURATION_US_MAX;
        if is_lock_not_available(conn) {
            return Ok(None);
        }
        // The mark precedes the check of the definition, so that the rows have all migrations before their position.
        let time_us = query_scalar(conn, NOW_US_SQL)?;
        let watermark_lsn = server::emit_watermark(conn)?;
        // Under another definition, the names can mean other columns, such as an excluded one.
        let is_same_definition = |current: Table| {
            current.name == table.name
                && table.definition_change(&current, &Default::default()) == DefinitionChange::None
        };
        if !catalog::read_table_by_oid(conn, table.oid)?.is_some_and(is_same_definition) {
            return Ok(None);
        }
        // The cursor may have exceeded `temp_file_limit`.
        query_result.inspect_err(|_| task.row_limit = task.row_limit.div_ceil(8))?;
        let is_last = rows.len() < task.row_limit && bytes < RANGE_BYTES_MAX;
        let rows_within_size_limit =
            (rows.len() * (RANGE_BYTES_MAX * 3 / 4) / bytes.max(1)).clamp(1, RANGE_ROWS_MAX);
        task.row_limit = rows_within_size_limit.min(if is_slow {
            INITIAL_RANGE_ROWS.max(task.row_limit / 2)
        } else {
            task.row_limit * 2
        });

        let mut change = Object::new();
        change.insert("op", "snapshot");
        change.insert("lsn", watermark_lsn.to_string());
        change.insert("time", Timestamp::from_micros(time_us));
        let last_key = rows.last().filter(|_| !is_last).map(|row| {
            let cells = |name| columns.iter().zip(row).filter(move |(it, _)| it.name == name);
            let key = table.key_index_columns.iter().flat_map(|(name, _)| cells(name.as_str()));
            key.map(|(_, cell)| {
                String::from_utf8_lossy(cell.as_deref().unwrap_or_default()).into_owned()
            })
            .collect()
        });
        let layout = RowLayout::from_columns(table, &columns, types)?;
        let convert = |row: Vec<Option<Vec<u8>>>| {
            let cells: Vec<Cell<'_>> =
                row.iter().map(|it| it.as_deref().map_or(Cell::Null, Cell::Text)).collect();
            Ok((
                layout.key(&cells, None)?,
                encode_revision(layout.fields(&cells, None)?.0, change.clone())?,
            ))
        };
        let rows = rows.into_iter().map(convert).collect::<Result<_>>()?;
        Ok(Some(CopiedRange {
            table_index: task.table_index,
            watermark_lsn,
            change_metadata: change,
            rows,
            last_key,
        }))
    }
}

/// Selects the rows that follow the key `last_key` in the key's index. Operators are named with their schemas, because a type
/// of an extension would otherwise be compared as text, but sorted by its own rules.
fn range_query(
    table: &Table,
    columns: &[&Column],
    last_key: Option<&[String]>,
    limit: usize,
) -> String {
    let names: Vec<String> = columns.iter().map(|column| quote_identifier(&column.name)).collect();
    let key: Vec<String> =
        table.key_index_columns.iter().map(|(name, _)| quote_identifier(name)).collect();
    let operator = |index: usize, sign: &str| {
        format!("OPERATOR({}.{sign})", quote_identifier(&table.key_index_columns[index].1))
    };
    let condition = last_key.map_or_else(
        || "true".to_owned(),
        |last_key| {
            let values: Vec<String> = last_key.iter().map(|value| quote_literal(value)).collect();
            if table
                .key_index_columns
                .iter()
                .all(|(_, schema)| *schema == table.key_index_columns[0].1)
            {
                return format!(
                    "({}) {} ({})",
                    key.join(", "),
                    operator(0, ">"),
                    values.join(", ")
                );
            }
            (0..key.len()).rev().fold("false".to_owned(), |rest, index| {
                let comparison =
                    |sign| format!("{} {} {}", key[index], operator(index, sign), values[index]);
                format!("({} AND ({} OR {rest}))", comparison(">="), comparison(">"))
            })
        },
    );
    let names = names.join(", ");
    let table_expression = table.sql_table_expression();
    let key = key.join(", ");
    format!("SELECT {names} FROM {table_expression} WHERE {condition} ORDER BY {key} LIMIT {limit}")
}
