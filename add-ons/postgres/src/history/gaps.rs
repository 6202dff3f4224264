//! Finds the reasons why changes may be missing between the stored position and the stream. The journal is
//! the collection in which the follower keeps that position and its tables.

use blockdb::Result;

use super::followed_table::{FollowedTable, RowSyncState};
use super::journal::Journal;
use crate::client::{Address, Connection};
use crate::lsn::Lsn;
use crate::source::fail_on_problems;
use crate::source::publication::Publication;
use crate::source::server::{self, ServerInfo};
use crate::source::slot::Slot;
use crate::source::table::Table;
use crate::source::timeline::{self, Timeline};

/// The state of PostgreSQL's side.
pub(crate) struct ReplicationState {
    /// The name of both the slot and the publication.
    pub name: String,
    pub slot: Option<Slot>,
    pub publication: Option<Publication>,
    pub wal_end: Lsn,
    pub timelines: Vec<Timeline>,
}

impl ReplicationState {
    /// Reads the slot and the publication with this name.
    pub fn read(
        conn: &mut Connection,
        address: &Address,
        server: &ServerInfo,
        name: String,
    ) -> Result<ReplicationState> {
        let slot = Slot::read(conn, &name)?;
        let publication = Publication::read(conn, &name)?;
        let timelines = timeline::read_history(address, server)?;
        Ok(ReplicationState { name, slot, publication, wal_end: server::wal_end(conn)?, timelines })
    }

    /// The position from which the server has other WAL than the one that the history has followed.
    pub fn fork_lsn(&self, server: &ServerInfo, journal: &Journal<'_>) -> Option<Lsn> {
        let fork = timeline::fork_lsn(&journal.source.timelines, &self.timelines);
        fork.filter(|_| journal.source.identity == server.identity)
    }

    /// Why the history cannot continue on a server that was promoted since. Such a gap needs no person.
    pub fn failover_gap_reason(
        &self,
        server: &ServerInfo,
        journal: &Journal<'_>,
    ) -> Option<String> {
        let fork = self.fork_lsn(server, journal)?;
        let stored_lsn = journal.position.lsn?;
        // A part of a transaction is stored before the position passes its commit.
        if fork < stored_lsn || journal.position.partial.is_some_and(|partial| fork <= partial.lsn)
        {
            let timeline_id = server.timeline;
            return Some(format!(
                "PostgreSQL's timeline {timeline_id} forks at {fork}, but the history has reached {stored_lsn}: the promoted \
                 server lacks the changes in between"
            ));
        }
        let is_lost = self.slot.as_ref().is_none_or(|slot| slot.is_lost);
        is_lost.then(|| format!("the slot {} was lost in a failover", self.name))
    }

    /// Whether the slot has passed the history, so that it may serve another one.
    pub fn is_slot_ahead_of(&self, journal: &Journal<'_>) -> bool {
        // PostgreSQL does not send transactions that were committed before the position `slot_confirmed_lsn`.
        let slot_confirmed_lsn = self.slot.as_ref().and_then(|slot| slot.confirmed);
        journal.position.lsn.is_some() && slot_confirmed_lsn > journal.position.lsn
    }

    /// Why the slot cannot continue the history.
    pub fn slot_gap_reason(&self, server: &ServerInfo, journal: &Journal<'_>) -> Option<String> {
        let name = &self.name;
        let source = &journal.source;
        if !journal.is_new() && source.identity != server.identity {
            return Some(format!(
                "the history is that of another server or database (system identifier and OID {}, found {})",
                source.identity, server.identity
            ));
        }
        if let Some(gap) = self.failover_gap_reason(server, journal) {
            return Some(gap);
        }
        let Some(stored_lsn) = journal.position.lsn else {
            // The follower clears the position only for a removal, or together with a gap in each table.
            let is_continued =
                source.active_tables().any(|it| it.sync_state > RowSyncState::AfterGap);
            return (is_continued && source.publication.is_some())
                .then(|| "the position in the journal was overwritten".to_owned());
        };
        let Some(slot) = &self.slot else {
            return Some(format!(
                "the slot {name} does not exist, for example after a failover or a restore"
            ));
        };
        if slot.is_lost {
            return Some(format!(
                "PostgreSQL has invalidated the slot {name}, for example because of max_slot_wal_keep_size"
            ));
        }
        if let Some(confirmed) = slot.confirmed.filter(|confirmed| *confirmed > stored_lsn) {
            return Some(format!(
                "the slot {name} is at {confirmed}, but the history ends at {stored_lsn}: the slot was advanced or \
                 created again, or BlockDB was restored from a backup"
            ));
        }
        if self.wal_end < stored_lsn {
            let end = self.wal_end;
            return Some(format!(
                "PostgreSQL's WAL ends at {end}, before the history at {stored_lsn}: it was restored"
            ));
        }
        // The slot cannot decode changes from a time without the publication.
        let known_publication_oid = source.publication.as_ref().map(|(oid, _)| *oid);
        (self.publication.as_ref().map(|found| found.oid) != known_publication_oid)
            .then(|| format!("the publication {name} was dropped"))
    }

    /// Why the stream may lack changes of a followed table.
    pub fn table_gap_reason(
        &self,
        journal: &Journal<'_>,
        followed: &FollowedTable,
        table: &Table,
    ) -> Option<String> {
        let name = &self.name;
        let publication = self.publication.as_ref()?;
        let (_, changed_by) = journal.source.publication.as_ref()?;
        Some(if followed.table.oid != table.oid {
            format!(
                "the table {} was dropped and created again, or replaced by another one",
                table.name
            )
        } else if publication.membership_oid(table.oid) != followed.publication_entry_oid {
            format!(
                "the table {} was removed from the publication {name}, or filtered in it",
                table.name
            )
        } else if publication.last_change_xid != *changed_by {
            format!("the publication {name} was altered")
        } else {
            return None;
        })
    }
}

/// Fails if `slot` is read by the follower of another history than that of `journal`, which must be read after `slot`.
/// A follower confirms only stored positions, so its own journal cannot be behind, unless a read-only handle shows an
/// earlier state of it.
pub(crate) fn check_slot_owner(
    name: &str,
    slot: Option<&Slot>,
    journal: &Journal<'_>,
) -> Result<()> {
    let stored_lsn = journal.position.lsn;
    let is_behind =
        |slot: &Slot| journal.is_new() || (stored_lsn.is_some() && slot.confirmed > stored_lsn);
    if !slot
        .is_some_and(|slot| slot.is_active && slot.is_pgoutput_of_this_database && is_behind(slot))
    {
        return Ok(());
    }
    fail_on_problems(&[format!(
        "a running follower uses the slot {name} for another history, and this database is a copy or lacks it; \
         use the --db and --prefix of that follower, or begin a new history with another --name"
    )])
}
