//! Continues the history after `pg_upgrade`, which keeps the slot from version 17 on. The new server has
//! another identity, and other OIDs for the publication. The tables keep theirs. The journal is the
//! collection in which the follower keeps its position and its tables.

use blockdb::{Code, Error, Result};

use super::FollowerContext;
use crate::client::Connection;
use crate::history::followed_table::FollowedTable;
use crate::history::gaps::ReplicationState;
use crate::history::journal::{Journal, JournalEvent, StreamPosition};
use crate::source::catalog::TableSearch;
use crate::source::server::ServerInfo;

/// Moves the journal to a server that looks like the upgraded one. Another server can look so too, so the operator must ask for it with
/// `resync`, whose copy then compares all rows.
pub(super) fn adopt_upgraded_server(
    follower: FollowerContext<'_>,
    conn: &mut Connection,
    journal: &mut Journal<'_>,
    resync: bool,
) -> Result<()> {
    let server = ServerInfo::read(conn)?;
    if journal.position.lsn.is_none() || journal.source.identity == server.identity {
        return Ok(());
    }
    let ReplicationState { name, slot, publication, timelines, .. } = ReplicationState::read(
        conn,
        &follower.settings.address,
        &server,
        follower.settings.slot_name(),
    )?;
    let slot = slot.filter(|it| {
        it.is_pgoutput_of_this_database && !it.is_lost && it.confirmed >= journal.position.lsn
    });
    let (Some(slot), Some(publication)) = (slot, publication) else { return Ok(()) };
    let oids = journal.source.active_tables().map(|it| it.table.oid).collect();
    let found = TableSearch { oids, ..TableSearch::default() }.run(conn, &server)?;
    let is_preserved = |known: &FollowedTable| {
        publication.membership_oid(known.table.oid).is_some()
            && found
                .iter()
                .any(|it| it.table.oid == known.table.oid && it.table.name == known.table.name)
    };
    if !journal.source.active_tables().all(is_preserved) {
        return Ok(());
    }
    if !resync {
        let detail = format!(
            "this is another server than that of the history, but it has the same tables and the slot {name}, as after pg_upgrade. \
             If it is the upgraded server, run follow once with --resync, which stores the changes in the slot and compares all rows"
        );
        return Err(Error::new(Code::PreconditionFailed, detail));
    }

    let mut source = journal.source.clone();
    for followed in source.tables.iter_mut().filter(|it| it.publication_entry_oid.is_some()) {
        followed.publication_entry_oid = publication.membership_oid(followed.table.oid);
        followed.request_resync_copy();
    }
    source.identity = server.identity;
    source.timelines = timelines;
    source.publication = Some((publication.oid, publication.last_change_xid));
    let position = StreamPosition { lsn: slot.confirmed, ..journal.position.without_slot() };
    let event =
        JournalEvent::new("upgrade").with_field("version", i64::from(conn.server_version()));
    journal.commit_source(source, position, vec![event])?;
    follower
        .progress
        .info(&format!("the history continues with the slot {name} of the upgraded server"));
    Ok(())
}
