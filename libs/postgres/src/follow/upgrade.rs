//! Continues the history after `pg_upgrade`, which keeps the slot from version 17 on. The new server has another identity, and other
//! OIDs for the publication. The tables keep theirs.

use blockdb::{Code, Error, Result};

use super::Follower;
use crate::client::Connection;
use crate::history::followed::Followed;
use crate::history::gaps::Replication;
use crate::history::journal::{Event, Journal, Position};
use crate::source::catalog::Search;
use crate::source::server::Server;

/// Moves the journal to a server that looks like the upgraded one. Another server can look so too, so the operator must ask for it with
/// `resync`, whose copy then compares all rows.
pub(super) fn adopt(
    follower: Follower<'_>,
    sql: &mut Connection,
    journal: &mut Journal<'_>,
    resync: bool,
) -> Result<()> {
    let server = Server::read(sql)?;
    if journal.position.lsn.is_none() || journal.source.identity == server.identity {
        return Ok(());
    }
    let Replication { name, slot, publication, timelines, .. } =
        Replication::read(sql, &follower.settings.address, &server, follower.settings.slot())?;
    let slot =
        slot.filter(|it| it.is_suitable && !it.is_lost && it.confirmed >= journal.position.lsn);
    let (Some(slot), Some(publication)) = (slot, publication) else { return Ok(()) };
    let oids = journal.source.active().map(|it| it.table.oid).collect();
    let found = Search { oids, ..Search::default() }.run(sql, &server)?;
    let is_kept = |known: &Followed| {
        publication.membership(known.table.oid).is_some()
            && found
                .iter()
                .any(|it| it.table.oid == known.table.oid && it.table.name == known.table.name)
    };
    if !journal.source.active().all(is_kept) {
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
    for followed in source.tables.iter_mut().filter(|it| it.membership.is_some()) {
        followed.membership = publication.membership(followed.table.oid);
        followed.audit();
    }
    source.identity = server.identity;
    source.timelines = timelines;
    source.publication = Some((publication.oid, publication.changed_by));
    let position = Position { lsn: slot.confirmed, ..journal.position.without_slot() };
    let event = Event::new("upgrade").with("version", i64::from(sql.server_version()));
    journal.record(source, position, vec![event])?;
    follower
        .progress
        .inform(&format!("the history continues with the slot {name} of the upgraded server"));
    Ok(())
}
