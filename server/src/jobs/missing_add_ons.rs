//! Reads what followers and forwarders have stored, in a server that lacks these add-ons. Such a server must still name the
//! forwarded copies after an erasure. And only the leader follows and forwards, so it raises the alerts `source` and `forward`
//! while it leads.

use std::collections::BTreeSet;
use std::sync::Arc;

use arc_swap::ArcSwap;
use blockdb::proof::answer::followed::{Coverage, JOURNAL_POSITION_KEY, JOURNAL_SOURCE_KEY};
use blockdb::{Code, Db, Record, Result, Timestamp, Value};
use serde::Deserialize;
use tokio::time::sleep;

use super::forward::{FORWARDER_KEY, STATE_COLLECTION};
use crate::add_on_kind::FULL_PROGRAM_ADVICE;
use crate::add_ons::{AddOnKind, AllGroupsDb};
use crate::context::{ServerContext, duration_from_ms};
use crate::requests::forwarded_copies::Recipient;
use crate::tasks::run_blocking;

/// What [`run`] has last read.
#[derive(Debug, Default)]
pub struct StoredAddOnState {
    /// All destinations to which the database was ever forwarded.
    pub recipients: ArcSwap<Vec<Recipient>>,
    /// The journals of the followers that have neither ended nor advanced.
    stalled_journals: ArcSwap<Vec<String>>,
}

/// Reads the state at the interval of the health checks, until the future is dropped.
pub async fn run(server: Arc<ServerContext>, all_groups_db: AllGroupsDb) {
    let add_ons = &server.app.add_ons;
    while !(add_ons.has(AddOnKind::Postgres) && add_ons.has(AddOnKind::Forwarding)) {
        let own_server = server.clone();
        let cluster_db = all_groups_db();
        let read = move || read_state(&own_server, cluster_db.as_ref());
        if let Err(error) = run_blocking("reading the state of add-ons", read).await {
            // Other alerts report a cluster that is not available.
            if !matches!(error.code(), Code::Unavailable | Code::NotLeader | Code::Timeout) {
                tracing::warn!(%error, "the state of following and forwarding cannot be read");
            }
        }
        sleep(duration_from_ms(server.config.load().health.interval_ms)).await;
    }
}

/// `cluster_db` is the database of all groups, if there are several.
fn read_state(server: &ServerContext, cluster_db: Option<&Db>) -> Result<()> {
    let state = &server.app.stored_add_on_state;
    let db = cluster_db.unwrap_or(&server.app.db);
    let may_have_forwarded = cluster_db.is_some() || has_cursors(server);
    if may_have_forwarded && !server.app.add_ons.has(AddOnKind::Forwarding) {
        state.recipients.store(Arc::new(stored_recipients(db)?));
    }
    let mut stalled_journals = Vec::new();
    if leads_without(server, AddOnKind::Postgres) {
        let databases = server.databases();
        let collections = databases.iter().flat_map(|db| db.database().collections());
        let journals: BTreeSet<String> =
            collections.filter_map(|it| it.descriptor.follower_journal.clone()).collect();
        let now = Timestamp::from_micros(server.database().wall_us());
        for journal in journals {
            if is_stalled(db, &journal, now)? {
                stalled_journals.push(journal);
            }
        }
    }
    state.stalled_journals.store(Arc::new(stalled_journals));
    Ok(())
}

/// Only the forwarder's revisions count, which have no actor. Otherwise a client could hide a destination.
fn stored_recipients(db: &Db) -> Result<Vec<Recipient>> {
    #[derive(Deserialize)]
    struct ForwarderState {
        recipients: Vec<Recipient>,
    }
    let collection = db.collection(STATE_COLLECTION);
    let newest_revision = if_present(collection.get(FORWARDER_KEY))?.map_or(0, |it| it.revision);
    for revision in (1..=newest_revision).rev() {
        let record = if_present(collection.get_revision(FORWARDER_KEY, revision))?;
        let own_record = record.filter(|record| record.actor.is_none());
        if let Some(Ok(state)) = own_record.map(|it| it.document.deserialize::<ForwarderState>()) {
            return Ok(state.recipients);
        }
    }
    Ok(Vec::new())
}

/// Whether the follower with this `journal` has neither ended, nor stored its position as often as a running one does.
fn is_stalled(db: &Db, journal: &str, now: Timestamp) -> Result<bool> {
    let journal = db.collection(journal);
    let Some(source) = if_present(journal.get(JOURNAL_SOURCE_KEY))? else { return Ok(false) };
    // `follow --remove` clears the publication.
    let has_ended = source.document.get("publication")?.is_none_or(|it| it == Value::Null);
    let until = if_present(journal.get(JOURNAL_POSITION_KEY))?.map(|it| it.timestamp);
    Ok(!has_ended && Coverage { until, ..Coverage::default() }.is_lagging_at(now))
}

fn if_present(result: Result<Option<Record>>) -> Result<Option<Record>> {
    match result {
        Err(error) if matches!(error.code(), Code::CollectionNotFound | Code::Erased) => Ok(None),
        result => result,
    }
}

/// The text of the alert `source`, if a follower is stalled.
pub fn source_message(server: &ServerContext) -> Option<String> {
    let journals = server.app.stored_add_on_state.stalled_journals.load();
    let journal = journals.first()?;
    Some(format!(
        "the follower with the journal {journal} does not advance, and this server cannot follow, so PostgreSQL keeps its \
         WAL; run `blockdb follow`, end the following with `blockdb follow --remove`, or {FULL_PROGRAM_ADVICE}"
    ))
}

/// The text of the alert `forward`, if the database has the cursors of a forwarder. Nothing records that an operator has
/// deleted the section `[forward]`.
pub fn forward_message(server: &ServerContext) -> Option<String> {
    (leads_without(server, AddOnKind::Forwarding) && has_cursors(server)).then(|| {
        format!(
            "the database has forwarded records, but this server cannot forward; {FULL_PROGRAM_ADVICE}. If forwarding has \
             ended for good, drop the collection {STATE_COLLECTION}; erasure reports then omit its destinations"
        )
    })
}

fn has_cursors(server: &ServerContext) -> bool {
    server.databases().iter().any(|db| db.database().collection(STATE_COLLECTION).is_ok())
}

fn leads_without(server: &ServerContext, kind: AddOnKind) -> bool {
    !server.app.add_ons.has(kind) && server.database().is_leader()
}

#[cfg(test)]
mod tests {
    use blockdb::{CollectionOptions, doc};

    use super::*;

    #[test]
    fn a_follower_is_stalled_only_if_it_has_neither_advanced_nor_ended() {
        let folder = tempfile::tempdir().unwrap();
        let db = Db::open(folder.path().join("data")).unwrap();
        let name = "postgres.shop";
        db.create_collection(name, CollectionOptions::new().revisions(true)).unwrap();
        let journal = db.collection(name);
        journal.put(JOURNAL_SOURCE_KEY, doc! { "publication": [1, "2"] }, None).unwrap();
        journal.put(JOURNAL_POSITION_KEY, doc! {}, None).unwrap();
        let stored_us = journal.get(JOURNAL_POSITION_KEY).unwrap().unwrap().timestamp.micros();
        let is_stalled_after = |seconds: i64| {
            is_stalled(&db, name, Timestamp::from_micros(stored_us + seconds * 1_000_000)).unwrap()
        };
        assert!(!is_stalled_after(120));
        assert!(is_stalled_after(121));
        journal.put(JOURNAL_SOURCE_KEY, doc! { "publication": null }, None).unwrap();
        assert!(!is_stalled_after(121));
    }
}
