//! The rows whose changes are still in the slot, because no follower runs. They differ from the history for a good reason.

use std::collections::{HashMap, HashSet};

use blockdb::hosting::text::unhex;
use blockdb::{Code, Error, Result};

use crate::client::{Connection, literal};
use crate::history::journal::Journal;
use crate::history::layout::{key_at, key_positions};
use crate::lsn::Lsn;
use crate::pgoutput::{Cell, Message, malformed};
use crate::progress::Progress;
use crate::source::publication::Publication;
use crate::source::server::Server;
use crate::source::slot::{self, Slot};

/// Bounds the memory for keys, and PostgreSQL's temporary file with the messages.
const MESSAGES_MAX: usize = 300_000;

#[derive(Default)]
pub(super) struct Backlog {
    /// By the OID of their table.
    keys: HashMap<u32, HashSet<String>>,
}

impl Backlog {
    /// Reads the slot up to `until` without consuming it. Returns `None` if a follower has taken the slot meanwhile.
    pub fn read(
        sql: &mut Connection,
        name: &str,
        server: &Server,
        journal: &Journal<'_>,
        until: Lsn,
        progress: &Progress,
    ) -> Result<Option<Backlog>> {
        let source = &journal.source;
        let mut backlog = Backlog::default();
        let has_slot = Slot::read(sql, name)?.is_some_and(|slot| slot.is_suitable && !slot.is_lost);
        let publication = Publication::read(sql, name)?.map(|publication| publication.oid);
        let is_intact = has_slot
            && source.identity == server.identity
            && publication == source.publication.as_ref().map(|(oid, _)| *oid);
        let Some(start) = journal.position.lsn.filter(|_| is_intact) else {
            progress.note("the slot does not continue the history, so all changes since its end are differences");
            return Ok(Some(backlog));
        };
        let name = literal(name);
        let query = format!(
            "SELECT encode(data, 'hex') FROM pg_logical_slot_peek_binary_changes({name}, '{until}', {MESSAGES_MAX}, \
             'proto_version', '1', 'publication_names', quote_ident({name}))"
        );
        let mut messages = 0;
        let mut is_pending = false;
        let mut positions = HashMap::new();
        let charset = sql.charset();
        let read = sql.query_each(&query, |row| {
            messages += 1;
            if messages >= MESSAGES_MAX {
                return Err(too_many());
            }
            let bytes = row
                .first()
                .copied()
                .flatten()
                .and_then(|digits| unhex(str::from_utf8(digits).ok()?))
                .ok_or_else(|| malformed("invalid hex digits"))?;
            let bytes = Message::in_utf8(&bytes, charset)?;
            let (table, old, new): (u32, Option<Vec<Cell<'_>>>, _) = match Message::decode(&bytes)?
            {
                Message::Begin { commit, .. } => {
                    is_pending = (start..until).contains(&commit);
                    return Ok(());
                }
                Message::Relation(relation) => {
                    let followed = source.receiver(relation.oid).map(|index| &source.tables[index]);
                    positions.insert(
                        relation.oid,
                        followed.and_then(|f| key_positions(f, None, &relation)),
                    );
                    return Ok(());
                }
                _ if !is_pending => return Ok(()),
                Message::Insert { table, new } => (table, None, Some(new)),
                Message::Update { table, old, new } => (table, old, Some(new)),
                Message::Delete { table, old } => (table, Some(old), None),
                Message::Truncate { .. } => return Err(too_many()),
                _ => return Ok(()),
            };
            if let Some(Some(key)) = positions.get(&table) {
                for cells in old.iter().chain(&new) {
                    backlog.keys.entry(table).or_default().insert(key_at(
                        key,
                        cells,
                        old.as_deref(),
                    )?);
                }
            }
            Ok(())
        });
        match read {
            Err(_) if slot::is_in_use(sql) => Ok(None),
            read => read.map(|()| Some(backlog)),
        }
    }

    pub fn has(&self, table: u32, key: &str) -> bool {
        self.keys.get(&table).is_some_and(|keys| keys.contains(key))
    }
}

fn too_many() -> Error {
    let detail = "follow does not run, and too many changes or a TRUNCATE wait in the slot; start follow, and compare again";
    Error::new(Code::PreconditionFailed, detail)
}
