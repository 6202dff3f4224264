//! Receives the replication stream of PostgreSQL, converts it, and confirms the position that the writer has
//! stored. The journal is the collection in which a follower keeps its position and its tables
//! (`SourceState`).

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Sender;
use std::time::Duration;

use blockdb::{Error, Result, Timestamp};

use super::FollowerContext;
use super::migration::PendingMigration;
use super::original_names::OriginalColumnNames;
use super::prepare::CatalogSnapshot;
use super::stream::SharedStreamState;
use super::transaction::{AUTHOR_MESSAGE_PREFIX, StreamItem, StreamTransaction, TargetTable};
use crate::client::{Connection, ConnectionMode};
use crate::history::followed_table::{ColumnDecision, FollowedTable};
use crate::history::journal::{SourceState, StreamPosition};
use crate::history::row_layout::RowLayout;
use crate::lsn::Lsn;
use crate::pgoutput::{
    Cell, PgOutputMessage, Relation, RelationColumn, ReplicationFrame, encode_status_update,
    malformed_stream_error,
};
use crate::scoped_threads::sleep_ms;
use crate::source::server::{CATALOG_CHECK_REQUEST, FLUSH_REQUEST_PREFIX};
use crate::source::table::Table;
use crate::source::{catalog, connect, transient_error};
use crate::values::TypeCatalog;

/// Items are passed on in chunks, after this time or at this size.
const CHUNK_INTERVAL_MS: u64 = 10;
const CHUNK_BYTES: usize = 256 << 10;
/// The memory that an item needs in addition to its message.
const ITEM_OVERHEAD_BYTES: usize = 400;
/// The reader waits while the writer has this much to do.
const QUEUE_BYTES_MAX: usize = 4 << 20;
const STATUS_UPDATE_INTERVAL_US: u64 = 250_000;
/// The server answers each report, unless it is busy with a large transaction.
const RECEIVE_TIMEOUT_US: u64 = 120_000_000;
/// A transaction takes its time before its place in the WAL, so the next one can have a slightly earlier time. It then gets the same time,
/// so that each period is a range of the log. A larger step is one of the clock, and stays visible.
const COMMIT_TIME_REORDER_US_MAX: i64 = 1_000_000;
const UNTRANSLATABLE_CHARACTER_ADVICE: &str = "PostgreSQL cannot send this change, nor skip it; correct the value, run follow once with \
    --remove, and start it again, which records a gap";

/// Items, and their size in bytes.
pub(super) type ItemChunk = (Vec<StreamItem>, usize);

/// The part of the WAL that a reader passes on.
pub(super) struct WalRange {
    pub start: StreamPosition,
    /// `None` if it has no end.
    pub until: Option<Lsn>,
}

pub(super) struct StreamReader<'a> {
    follower: FollowerContext<'a>,
    stream_state: &'a SharedStreamState,
    source_state: &'a SourceState,
    /// The catalog, as each catalog check during this stream has found it.
    catalog: &'a CatalogSnapshot,
    start: StreamPosition,
    until: Option<Lsn>,
    connection: Connection,
    chunk_sender: Sender<ItemChunk>,
    pending_chunk: ItemChunk,
    /// A session for the catalog, and its types.
    catalog_session: Option<(Connection, TypeCatalog)>,
    /// The definitions that it has read, by OID, each with a position that precedes the reading.
    definitions_by_oid: HashMap<u32, (Lsn, Option<Table>)>,
    /// The entries of `source` to which this stream has added the original names of renamed columns, by index.
    amended_tables: HashMap<usize, FollowedTable>,
    /// By OID. `None` for a table whose changes are not stored, and an error while they cannot be.
    targets_by_oid: HashMap<u32, Option<(usize, Result<TargetTable>)>>,
    /// A partitioned table that was just described. The description of the partition with the next change follows.
    partition_root_index: Option<usize>,
    /// The OIDs of the tables whose changes can be those of an excluded partition.
    oids_with_excluded_partition: Vec<u32>,
    transaction: Option<StreamTransaction>,
    /// The last boundary that was passed on.
    received_lsn: Lsn,
    last_status_update_us: u64,
    /// The time that the last transaction has got.
    last_commit_time_us: i64,
}

impl<'a> StreamReader<'a> {
    pub fn new(
        follower: FollowerContext<'a>,
        shared: &'a SharedStreamState,
        source: &'a SourceState,
        catalog: &'a CatalogSnapshot,
        WalRange { start, until }: WalRange,
        connection: Connection,
        chunk_sender: Sender<ItemChunk>,
    ) -> Self {
        StreamReader {
            follower,
            stream_state: shared,
            source_state: source,
            catalog,
            start,
            until,
            connection,
            chunk_sender,
            pending_chunk: ItemChunk::default(),
            catalog_session: None,
            definitions_by_oid: HashMap::new(),
            amended_tables: HashMap::new(),
            targets_by_oid: HashMap::new(),
            partition_root_index: None,
            oids_with_excluded_partition: Vec::new(),
            transaction: None,
            received_lsn: start.lsn.unwrap_or_default(),
            last_status_update_us: 0,
            last_commit_time_us: start.time_us.unwrap_or_default(),
        }
    }

    pub fn run(mut self) -> Result<()> {
        let result = self.receive_loop();
        // The transactions before an error are still stored.
        self.flush_chunk();
        result.map_err(|error| match self.connection.last_sqlstate() {
            Some("22P05") => error.note(UNTRANSLATABLE_CHARACTER_ADVICE),
            // The publication is gone, and the next session names the remedy.
            Some("42704") => transient_error(error.detail()),
            _ => error,
        })
    }

    fn receive_loop(&mut self) -> Result<()> {
        let progress = self.follower.progress;
        let mut last_receive_us = progress.now_us();
        let mut last_flush_us = 0;
        while !self.stream_state.has_ended() && Some(self.received_lsn) != self.until {
            let now_us = progress.now_us();
            if now_us - self.last_status_update_us >= STATUS_UPDATE_INTERVAL_US {
                self.send_status_update()?;
            }
            if self.stream_state.queued_bytes.load(Ordering::Relaxed) >= QUEUE_BYTES_MAX {
                last_receive_us = now_us;
                sleep_ms(2);
                continue;
            }
            if let Some(bytes) =
                self.connection.receive(Duration::from_millis(CHUNK_INTERVAL_MS))?
            {
                last_receive_us = now_us;
                self.pending_chunk.1 += bytes.len() + ITEM_OVERHEAD_BYTES;
                let bytes = ReplicationFrame::transcode_to_utf8(&bytes, self.connection.charset())?;
                self.handle_frame(ReplicationFrame::decode(&bytes)?)?;
            } else if now_us - last_receive_us > RECEIVE_TIMEOUT_US {
                return Err(transient_error("PostgreSQL has sent nothing for two minutes"));
            }
            if self.pending_chunk.1 >= CHUNK_BYTES
                || now_us - last_flush_us >= CHUNK_INTERVAL_MS * 1000
            {
                self.flush_chunk();
                last_flush_us = now_us;
            }
        }
        Ok(())
    }

    fn flush_chunk(&mut self) {
        let chunk = std::mem::take(&mut self.pending_chunk);
        if !chunk.0.is_empty() {
            self.stream_state.queued_bytes.fetch_add(chunk.1, Ordering::Relaxed);
            // If the writer has ended, it reports its own error.
            drop(self.chunk_sender.send(chunk));
        }
    }

    fn send_status_update(&mut self) -> Result<()> {
        self.last_status_update_us = self.follower.progress.now_us();
        let [stored_lsn, confirmable_lsn] =
            [&self.stream_state.stored_lsn, &self.stream_state.confirmable_lsn]
                .map(|it| Lsn(it.load(Ordering::Acquire)));
        self.connection.send(&encode_status_update(
            self.received_lsn.min(confirmable_lsn),
            stored_lsn.min(confirmable_lsn),
        ))
    }

    fn handle_frame(&mut self, frame: ReplicationFrame<'_>) -> Result<()> {
        let (sent_us, message) = match frame {
            ReplicationFrame::Data { sent_us, message } => (sent_us, message),
            // A server that shuts down asks for replies until its last position is confirmed.
            ReplicationFrame::KeepAlive { end: end_lsn, wants_reply } => {
                if self.transaction.is_none() {
                    self.push_boundary(end_lsn, None, wants_reply);
                }
                return Ok(());
            }
        };
        match message {
            PgOutputMessage::Begin { commit_lsn, .. }
                if self.until.is_some_and(|until| commit_lsn >= until) =>
            {
                self.push_boundary(commit_lsn, None, true);
            }
            PgOutputMessage::Begin { commit_lsn, time_us, xid } => {
                if !(time_us..=time_us.saturating_add(COMMIT_TIME_REORDER_US_MAX))
                    .contains(&self.last_commit_time_us)
                {
                    self.last_commit_time_us = time_us;
                }
                self.transaction = Some(StreamTransaction::begin(
                    xid,
                    commit_lsn,
                    self.last_commit_time_us,
                    self.start.partial,
                ));
            }
            PgOutputMessage::Commit { end: end_lsn, time_us } => {
                let transaction = self.transaction.take().ok_or_else(outside_transaction_error)?;
                // Both times are the server's, so a difference between the clocks has no effect.
                let committed_us =
                    self.follower.progress.now_us() as i64 - (sent_us - time_us).max(0);
                self.push_boundary(
                    end_lsn,
                    Some(((transaction.commit_lsn(), time_us), committed_us)),
                    transaction.needs_prompt_commit,
                );
            }
            PgOutputMessage::Relation(relation) => {
                let table_index = self.source_state.table_index_for_oid(relation.oid);
                if let Some(table) = self.partition_root_index.filter(|_| table_index.is_none())
                    && !self.source_state.tables[table].table.has_partition(relation.oid)
                {
                    self.handle_new_partition(table, relation.oid);
                }
                self.partition_root_index = table_index
                    .filter(|index| self.source_state.tables[*index].table.is_partitioned);
                if !self.oids_with_excluded_partition.contains(&relation.oid) {
                    let target = table_index
                        .map(|index| self.resolve_target(index, &relation).map(|it| (index, it)));
                    self.targets_by_oid.insert(relation.oid, target.transpose()?);
                }
            }
            PgOutputMessage::Insert { table_oid, new } => {
                self.push_change(table_oid, "insert", None, Some(&new))?
            }
            PgOutputMessage::Update { table_oid, old, new } => {
                self.push_change(table_oid, "update", old.as_deref(), Some(&new))?
            }
            PgOutputMessage::Delete { table_oid, old } => {
                self.push_change(table_oid, "delete", Some(&old), None)?
            }
            PgOutputMessage::Truncate { table_oids } => {
                self.partition_root_index = None;
                let transaction =
                    self.transaction.as_mut().ok_or_else(outside_transaction_error)?;
                if let Some(progress_before) = transaction.count_change() {
                    let tables = table_oids
                        .into_iter()
                        .filter_map(|oid| self.source_state.table_index_for_oid(oid))
                        .collect();
                    self.pending_chunk.0.push(StreamItem::Truncate {
                        progress_before,
                        tables,
                        change_metadata: transaction.change_metadata("truncate"),
                        time: Timestamp::from_micros(self.last_commit_time_us),
                    });
                }
            }
            PgOutputMessage::LogicalMessage { prefix, content } => {
                let transaction =
                    self.transaction.as_mut().ok_or_else(outside_transaction_error)?;
                transaction.needs_prompt_commit |= prefix == FLUSH_REQUEST_PREFIX.as_bytes();
                if prefix == FLUSH_REQUEST_PREFIX.as_bytes()
                    && content == CATALOG_CHECK_REQUEST.as_bytes()
                {
                    self.stream_state.is_catalog_check_requested.store(true, Ordering::Relaxed);
                }
                if prefix == AUTHOR_MESSAGE_PREFIX {
                    transaction.set_author(content);
                }
            }
            PgOutputMessage::Other => {}
        }
        Ok(())
    }

    /// Only the first change of a partition names it. So after that of an excluded one, all changes of the table are lost.
    fn handle_new_partition(&mut self, table_index: usize, oid: u32) {
        self.pending_chunk.0.push(StreamItem::UnknownPartition { table: table_index, oid });
        let root_oid = self.source_state.tables[table_index].table.oid;
        let root_has_partition = |partition_oid| {
            self.definitions_by_oid[&root_oid]
                .1
                .iter()
                .any(|current_table| current_table.has_partition(partition_oid))
        };
        if let Some((name, _)) = self
            .source_state
            .excluded_tables
            .iter()
            .find(|it| it.1 == oid || root_has_partition(it.1))
        {
            let error = Error::invalid(format!("the excluded table {name} was attached to it"));
            self.targets_by_oid.insert(root_oid, Some((table_index, Err(error))));
            self.oids_with_excluded_partition.push(root_oid);
        }
    }

    fn push_boundary(
        &mut self,
        end: Lsn,
        commit_lsn_and_times: Option<((Lsn, i64), i64)>,
        is_urgent: bool,
    ) {
        let (last_commit, committed_us) = commit_lsn_and_times.unzip();
        // The server reports earlier positions while it reads the WAL before the start.
        self.received_lsn = self.until.map_or(end, |until| end.min(until)).max(self.received_lsn);
        let is_urgent = is_urgent || Some(self.received_lsn) == self.until;
        self.pending_chunk.0.push(StreamItem::Boundary {
            end: self.received_lsn,
            last_commit,
            committed_us,
            needs_prompt_commit: is_urgent,
        });
    }

    fn push_change(
        &mut self,
        oid: u32,
        op: &str,
        old: Option<&[Cell<'_>]>,
        new: Option<&[Cell<'_>]>,
    ) -> Result<()> {
        self.partition_root_index = None;
        let transaction = self.transaction.as_mut().ok_or_else(outside_transaction_error)?;
        let target = self
            .targets_by_oid
            .get(&oid)
            .ok_or_else(|| malformed_stream_error("a change precedes its table"))?;
        if let (Some(progress_before), Some((table, target))) = (transaction.count_change(), target)
        {
            let unstorable_item = |error: &Error| StreamItem::Unstorable {
                progress_before,
                table: *table,
                reason: error.detail().to_owned(),
            };
            self.pending_chunk.0.push(match target {
                Ok(target) => transaction
                    .to_stream_item(progress_before, *table, target, op, old, new)
                    .unwrap_or_else(|it| unstorable_item(&it)),
                Err(error) => unstorable_item(error),
            });
        }
        Ok(())
    }

    /// PostgreSQL describes a table again after each change of it, also after one that only rewrites its rows.
    fn resolve_target(&mut self, index: usize, relation: &Relation) -> Result<Result<TargetTable>> {
        let followed = &self.source_state.tables[index];
        let address = &self.follower.settings.address;
        let matches_known_definition = followed.matches_relation(relation);
        let (conn, types) = match self.catalog_session.take().filter(|_| matches_known_definition) {
            Some(session) => self.catalog_session.insert(session),
            None => {
                let mut conn = connect(address, ConnectionMode::Sql)?;
                let types = TypeCatalog::load(&mut conn)?;
                self.catalog_session.insert((conn, types))
            }
        };
        // The description is repeated for each partition, so one reading serves all transactions before it.
        let commit_lsn =
            self.transaction.as_ref().ok_or_else(outside_transaction_error)?.commit_lsn();
        if self
            .definitions_by_oid
            .get(&relation.oid)
            .is_none_or(|(read_lsn, _)| *read_lsn <= commit_lsn)
        {
            let read_lsn = Lsn(self.stream_state.confirmable_lsn.load(Ordering::Acquire));
            self.definitions_by_oid
                .insert(relation.oid, (read_lsn, catalog::read_table_by_oid(conn, relation.oid)?));
        }
        let current = self.definitions_by_oid[&relation.oid].1.clone();
        let replaced_columns = followed.possibly_outdated_columns(relation, current.as_ref());
        // A migration after the last catalog check cannot have changed a commit before that check. Its warning
        // would not cover that commit either.
        let precedes_catalog_check =
            self.last_commit_time_us < self.stream_state.completed_catalog_check().time_us;
        let latest_possible_definition =
            if precedes_catalog_check && followed.publication_entry_oid.is_some() {
                Some(&self.catalog.description_of(followed).table)
            } else {
                current.as_ref()
            };
        let migration = PendingMigration::from_relation(
            followed,
            latest_possible_definition,
            relation,
            commit_lsn,
        );
        self.pending_chunk.0.push(StreamItem::RelationDescribed { table: index, migration });
        // The journal gets the exclusions of an attached table only with the next catalog check.
        let is_attached = |it: &&FollowedTable| {
            current.iter().any(|current_table| current_table.has_partition(it.table.oid))
        };
        let attached: Vec<&FollowedTable> =
            self.source_state.tables.iter().filter(is_attached).collect();
        let current = if matches_known_definition { Some(followed.table.clone()) } else { current };
        let latest = self.amended_tables.get(&index).unwrap_or(followed);
        if !matches_known_definition
            && let Some(names) =
                OriginalColumnNames::from_relation(latest, current.as_ref(), relation, commit_lsn)
        {
            names.apply(self.amended_tables.entry(index).or_insert_with(|| followed.clone()));
            self.pending_chunk.0.push(StreamItem::ColumnsRenamed { table: index, names });
        }
        let followed = self.amended_tables.get(&index).unwrap_or(followed);
        let mut decisions = followed.decide_columns(relation, current.as_ref());
        for (decision, stream_column) in decisions.iter_mut().zip(&relation.columns) {
            if attached.iter().any(|it| it.excludes_column_name(&stream_column.name)) {
                *decision = ColumnDecision::Excluded;
            }
        }
        let is_explained = |stream_column: &RelationColumn| {
            let has_column = |table: &Table| {
                table
                    .streamed_columns()
                    .any(|c| c.name == stream_column.name && c.type_oid == stream_column.type_oid)
            };
            has_column(&followed.table) || current.as_ref().is_some_and(has_column)
        };
        if decisions.contains(&ColumnDecision::PossiblyExcluded)
            || !relation.columns.iter().all(is_explained)
        {
            let columns = relation.columns.iter().map(|column| column.name.clone()).collect();
            self.pending_chunk.0.push(StreamItem::UnexplainedColumns { table: index, columns });
        }
        let layout =
            RowLayout::from_relation(followed, current.as_ref(), relation, &decisions, types);
        Ok(layout.map(|layout| TargetTable {
            layout,
            should_link_changed_keys: !followed.has_personal_keys,
            replaced_columns,
        }))
    }
}

fn outside_transaction_error() -> Error {
    malformed_stream_error("a message is outside of a transaction")
}
