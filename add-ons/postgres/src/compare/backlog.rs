//! The rows whose changes are still in the slot, because no follower runs. They differ from the history for
//! a good reason. The journal is the collection in which a follower stores its position and its tables.

use std::collections::{HashMap, HashSet};

use blockdb::unstable::text::unhex;
use blockdb::{Code, Error, Result};

use crate::client::{Connection, quote_literal};
use crate::history::journal::Journal;
use crate::history::row_layout::{key_from_cells, key_positions};
use crate::lsn::Lsn;
use crate::pgoutput::{Cell, PgOutputMessage, malformed_stream_error};
use crate::progress::FollowerProgress;
use crate::source::publication::Publication;
use crate::source::server::ServerInfo;
use crate::source::slot::{self, Slot};

/// Bounds the memory for keys, and PostgreSQL's temporary file with the messages.
const MESSAGES_MAX: usize = 300_000;

#[derive(Default)]
pub(super) struct SlotBacklog {
    /// By the OID of their table.
    keys_by_table_oid: HashMap<u32, HashSet<String>>,
}

impl SlotBacklog {
    /// Reads the slot up to `until` without consuming it. Returns `None` if a follower has taken the slot meanwhile.
    pub fn read(
        conn: &mut Connection,
        slot_name: &str,
        server: &ServerInfo,
        journal: &Journal<'_>,
        until: Lsn,
        progress: &FollowerProgress,
    ) -> Result<Option<SlotBacklog>> {
        let source = &journal.source;
        let mut backlog = SlotBacklog::default();
        let has_slot = Slot::read(conn, slot_name)?
            .is_some_and(|slot| slot.is_pgoutput_of_this_database && !slot.is_lost);
        let publication_oid =
            Publication::read(conn, slot_name)?.map(|publication| publication.oid);
        let is_intact = has_slot
            && source.identity == server.identity
            && publication_oid == source.publication.as_ref().map(|(oid, _)| *oid);
        let Some(start) = journal.position.lsn.filter(|_| is_intact) else {
            progress.warn("the slot does not continue the history, so all changes since its end are differences");
            return Ok(Some(backlog));
        };
        let slot_name = quote_literal(slot_name);
        let query = format!(
            "SELECT encode(data, 'hex') FROM pg_logical_slot_peek_binary_changes({slot_name}, '{until}', {MESSAGES_MAX}, \
             'proto_version', '1', 'publication_names', quote_ident({slot_name}))"
        );
        let mut message_count = 0;
        let mut is_txn_unstored = false;
        let mut key_positions_by_oid = HashMap::new();
        let charset = conn.charset();
        let query_result = conn.query_each(&query, |row| {
            message_count += 1;
            if message_count >= MESSAGES_MAX {
                return Err(backlog_too_large_error());
            }
            let bytes = row
                .first()
                .copied()
                .flatten()
                .and_then(|digits| unhex(str::from_utf8(digits).ok()?))
                .ok_or_else(|| malformed_stream_error("invalid hex digits"))?;
            let bytes = PgOutputMessage::transcode_to_utf8(&bytes, charset)?;
            let (table_oid, old, new): (u32, Option<Vec<Cell<'_>>>, _) =
                match PgOutputMessage::decode(&bytes)? {
                    PgOutputMessage::Begin { commit_lsn, .. } => {
                        is_txn_unstored = (start..until).contains(&commit_lsn);
                        return Ok(());
                    }
                    PgOutputMessage::Relation(relation) => {
                        let followed = source
                            .table_index_for_oid(relation.oid)
                            .map(|index| &source.tables[index]);
                        key_positions_by_oid.insert(
                            relation.oid,
                            followed.and_then(|f| key_positions(f, None, &relation)),
                        );
                        return Ok(());
                    }
                    _ if !is_txn_unstored => return Ok(()),
                    PgOutputMessage::Insert { table_oid, new } => (table_oid, None, Some(new)),
                    PgOutputMessage::Update { table_oid, old, new } => (table_oid, old, Some(new)),
                    PgOutputMessage::Delete { table_oid, old } => (table_oid, Some(old), None),
                    PgOutputMessage::Truncate { .. } => return Err(backlog_too_large_error()),
                    _ => return Ok(()),
                };
            if let Some(Some(key_column_positions)) = key_positions_by_oid.get(&table_oid) {
                for cells in old.iter().chain(&new) {
                    backlog.keys_by_table_oid.entry(table_oid).or_default().insert(key_from_cells(
                        key_column_positions,
                        cells,
                        old.as_deref(),
                    )?);
                }
            }
            Ok(())
        });
        match query_result {
            Err(_) if slot::last_error_is_slot_in_use(conn) => Ok(None),
            query_result => query_result.map(|()| Some(backlog)),
        }
    }

    pub fn contains(&self, table_oid: u32, key: &str) -> bool {
        self.keys_by_table_oid.get(&table_oid).is_some_and(|keys| keys.contains(key))
    }
}

fn backlog_too_large_error() -> Error {
    let detail = "follow does not run, and too many changes or a TRUNCATE wait in the slot; start follow, and compare again";
    Error::new(Code::PreconditionFailed, detail)
}
