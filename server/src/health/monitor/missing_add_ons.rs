//! The alerts `source` and `forward` of a server without these add-ons. Only the leader follows and forwards, so both stop
//! while such a server leads. The settings are not in the database, so the alerts rely on the collections of these jobs.

use crate::add_ons::AddOnKind;
use crate::context::ServerContext;
use crate::jobs::forward::STATE_COLLECTION;

/// The text of the alert `source`, if the database has the journal of a follower.
pub fn source_message(server: &ServerContext) -> Option<String> {
    if !leads_without(server, AddOnKind::Postgres) {
        return None;
    }
    let databases = server.databases();
    let mut collections = databases.iter().flat_map(|db| db.database().collections());
    let journal = collections.find_map(|view| view.descriptor.follower_journal.clone())?;
    Some(format!(
        "the database has followed PostgreSQL (see the collection {journal}), but this server cannot follow, so PostgreSQL \
         may keep its WAL; unless `blockdb follow` runs or the following has ended, run the full program, `blockdb serve`"
    ))
}

/// The text of the alert `forward`, if the database has the cursors of a forwarder.
pub fn forward_message(server: &ServerContext) -> Option<String> {
    let has_cursors =
        || server.databases().iter().any(|db| db.database().collection(STATE_COLLECTION).is_ok());
    (leads_without(server, AddOnKind::Forwarding) && has_cursors()).then(|| {
        format!(
            "the database has forwarded records (see the collection {STATE_COLLECTION}), but this server neither forwards, \
             nor names the destinations after an erasure; run the full program, `blockdb serve`"
        )
    })
}

fn leads_without(server: &ServerContext, kind: AddOnKind) -> bool {
    !server.app.add_ons.has(kind) && server.database().is_leader()
}
