//! The audit log is the collection `_audit`. It has blocks, proofs and receipts like any other collection. No role
//! can change or drop it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::Serialize;

use super::audit_deduplication::{AuditDeduplicator, RepeatSummary};
use crate::collection::CollectionOptions;
use crate::database::Database;
use crate::document::{Document, Value};
use crate::error::{Code, Error, Result};
use crate::host::locks::Mutex;
use crate::host::{call_timeout, non_blocking};
use crate::shard::state::CollectionView;
use crate::transaction::{KeyPrecondition, WriteCaller, WriteItem, write_one};

/// The name of the collection.
pub const AUDIT_COLLECTION_NAME: &str = "_audit";
/// Longest wait for locks when an event is stored, so that a lock held for long cannot stop the server.
const LOCK_TIMEOUT_MS: u64 = 5_000;
/// Longer texts of an event are cut off. Every valid name, key and address is shorter.
const TEXT_BYTES_MAX: usize = 1024;

/// The state of an operation when its event is recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AuditOutcome {
    /// It is allowed and about to run.
    Begun,
    /// It has succeeded.
    Done,
    /// It was refused because of missing rights or an invalid token.
    Refused,
    /// It was allowed and failed.
    Failed,
}

/// An event of the audit log. Events contain names and keys, and never documents, secrets or personal keys.
#[derive(Clone, Debug, Serialize)]
pub struct AuditEvent<'a> {
    /// The user, if the client is authenticated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<&'a str>,
    /// The tenant of the user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<&'a str>,
    /// The operation.
    pub operation: &'a str,
    /// Its state.
    pub outcome: AuditOutcome,
    /// The collection, the folder of a backup, or the name of the token, role or tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object: Option<&'a str>,
    /// The index of the collection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<&'a str>,
    /// The legal hold of the collection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold: Option<&'a str>,
    /// The key of the record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<&'a str>,
    /// The address of the client.
    #[serde(rename = "from", skip_serializing_if = "Option::is_none")]
    pub client_address: Option<&'a str>,
    /// Why the operation was refused or failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<&'a str>,
    /// Number of equal events since the last recorded one.
    #[serde(skip_serializing_if = "is_zero")]
    pub repeated: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Returns the first [`TEXT_BYTES_MAX`] bytes of a text.
fn truncate(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

impl<'a> AuditEvent<'a> {
    /// An event without details.
    pub fn new(user: Option<&'a str>, operation: &'a str, outcome: AuditOutcome) -> Self {
        AuditEvent {
            user,
            tenant: None,
            operation,
            outcome,
            object: None,
            index: None,
            hold: None,
            key: None,
            client_address: None,
            detail: None,
            repeated: 0,
        }
    }

    /// The event as it is stored.
    pub(super) fn to_document(&self) -> Result<Document> {
        Document::from_serialize(&AuditEvent {
            user: self.user.map(truncate),
            object: self.object.map(truncate),
            index: self.index.map(truncate),
            hold: self.hold.map(truncate),
            key: self.key.map(truncate),
            client_address: self.client_address.map(truncate),
            detail: self.detail.map(truncate),
            ..self.clone()
        })
    }
}

/// Writes events to the audit log.
#[derive(Debug)]
pub struct AuditLog {
    /// The database whose collection `_audit` gets the events.
    database: Arc<Database>,
    /// Counts the repetitions of recent refusals and failures. `is_any_throttled` changes only under
    /// this lock, which is released before an event is stored.
    deduplicator: Mutex<AuditDeduplicator>,
    /// Whether calls of a user are refused because of its many events.
    is_any_throttled: AtomicBool,
}

fn audit_write_error(error: Error) -> Error {
    error.with_context("the audit log cannot be written")
}

impl AuditLog {
    /// The audit log of `database`.
    pub fn new(database: &Arc<Database>) -> Self {
        AuditLog {
            database: database.clone(),
            deduplicator: Mutex::default(),
            is_any_throttled: AtomicBool::new(false),
        }
    }

    /// Whether the keys of a collection are personal. Events must not contain such keys, because they are never
    /// erased. `None` if this node does not know the collection.
    pub(super) fn has_personal_keys(&self, collection: &str) -> Option<bool> {
        let state = self.database.shard.snapshot();
        let local_setting =
            state.by_name(collection).ok().map(|view| view.collection.has_personal_keys);
        // A light replica of group 0 has only the system collection. It knows the others from `light_replica_catalog`.
        let local_setting = local_setting.or_else(|| {
            Some(state.light_replica_catalog.as_ref()?.by_name(collection)?.settings.personal_keys)
        });
        let directory = state
            .multi_group_directory()
            .filter(|directory| directory.is_in_other_group(collection));
        local_setting.or_else(|| Some(directory?.placements.get(collection)?.has_personal_keys))
    }

    fn open_collection(&self) -> Result<CollectionView> {
        let result = self.database.shard.snapshot().by_name(AUDIT_COLLECTION_NAME).cloned();
        match result {
            Err(error) if error.code() == Code::CollectionNotFound => {
                let options = CollectionOptions::new().if_not_exists(true);
                self.database.create_with_any_name(AUDIT_COLLECTION_NAME, &options, &None)
            }
            result => result,
        }
    }

    fn now_us(&self) -> u64 {
        self.database.shard.env.host.clock.monotonic_us()
    }

    /// Records an event. When this returns, the event is as durable as any record. In a cluster, a node that is not
    /// the leader sends the event to the leader, which stores it.
    pub fn record(&self, event: &AuditEvent<'_>) -> Result<()> {
        self.store_or_forward(event.to_document()?, event.user)
    }

    /// Records that an operation has succeeded. If that fails, the caller must not conclude that the operation has
    /// failed. So this is only an error if the log may lack its start too.
    pub fn record_success(&self, event: &AuditEvent<'_>) -> Result<()> {
        match self.record(&AuditEvent { outcome: AuditOutcome::Done, ..event.clone() }) {
            Err(error) if self.has_failed_recently(event) => {
                Err(error.note("the operation was carried out"))
            }
            // As after a crash, the log shows that the operation has begun.
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Records the start of an operation that has no user, runs it, and records how it has ended.
    pub(crate) fn run_audited<T>(
        &self,
        start_event: &AuditEvent<'_>,
        run: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        self.record(start_event)?;
        match run() {
            Ok(value) => self.record_success(start_event).map(|()| value),
            Err(error) => {
                let detail = Some(error.detail());
                match self.record(&AuditEvent {
                    outcome: AuditOutcome::Failed,
                    detail,
                    ..start_event.clone()
                }) {
                    Ok(()) => Err(error),
                    Err(audit_error) => Err(error.note(audit_error.detail())),
                }
            }
        }
    }

    fn store_or_forward(&self, event: Document, user: Option<&str>) -> Result<()> {
        non_blocking::check_may_block()?;
        let result = match self.database.leader_client.remote_leader(&self.database.shard) {
            None => crate::host::supervision::run_ignoring_disconnect(|| self.store(event, user)),
            Some(leader) => leader.log_audit_event(event, user),
        };
        result.map_err(audit_write_error)
    }

    /// Stores an event of this node, or one received from another node of the cluster.
    pub fn store(&self, event: Document, user: Option<&str>) -> Result<()> {
        self.database.check_writable()?;
        let view = self.open_collection()?;
        let shard = &self.database.shard;
        let env = &shard.env;
        let key = env.key_generator.next(env.commit_clock.now_us(), &*env.host.random).to_string();
        let item = WriteItem { key, document: event };
        let caller = WriteCaller { actor: user.map(Arc::from), idempotency_key: None };
        let store = || {
            write_one(
                shard,
                &self.database.locks,
                &view,
                item,
                KeyPrecondition::MustNotExist,
                caller,
                || Ok(()),
            )
        };
        call_timeout::with_lock_timeout(
            call_timeout::clamp_to_lock_timeout_ms(LOCK_TIMEOUT_MS),
            store,
        )
        .map(drop)
    }

    /// Records a refused or failed operation, unless an equal event was recorded less than a minute ago. Returns
    /// whether it was recorded.
    pub fn record_deduplicated(&self, event: &AuditEvent<'_>) -> Result<bool> {
        // The event must not count as recorded if the operation runs again on another thread.
        non_blocking::check_may_block()?;
        let document = event.to_document()?;
        let now_us = self.now_us();
        let repeat_count = {
            let mut deduplicator = self.deduplicator.lock();
            let repeat_count = deduplicator.count_event(event, &document, now_us)?;
            if repeat_count.is_some() && deduplicator.is_any_throttled(now_us) {
                self.is_any_throttled.store(true, Ordering::Relaxed);
            }
            repeat_count
        };
        let Some(repeated) = repeat_count else { return Ok(false) };
        self.record(&AuditEvent { repeated, ..event.clone() }).map(|()| true)
    }

    /// Whether an equal operation of the same user has failed less than a minute ago.
    pub(super) fn has_failed_recently(&self, start_event: &AuditEvent<'_>) -> bool {
        let failure_event = AuditEvent { outcome: AuditOutcome::Failed, ..start_event.clone() };
        self.deduplicator.lock().has_recent(&failure_event, self.now_us())
    }

    /// Fails with `rate_limited` if too many different operations of `user` were refused or have failed within the
    /// last minute.
    pub fn check_not_throttled(&self, user: &str) -> Result<()> {
        if self.is_any_throttled.load(Ordering::Relaxed) {
            self.deduplicator.lock().check_not_throttled(user, self.now_us())
        } else {
            Ok(())
        }
    }

    /// Records the number of repetitions of each event that was recorded more than a minute ago. With `is_shutdown`,
    /// it does this for all events.
    pub fn flush_repeat_counts(&self, is_shutdown: bool) -> Result<()> {
        let now_us = self.now_us();
        let expired_summaries = {
            let mut deduplicator = self.deduplicator.lock();
            let expired_summaries = deduplicator.take_expired_summaries(now_us, is_shutdown)?;
            self.is_any_throttled.store(deduplicator.is_any_throttled(now_us), Ordering::Relaxed);
            expired_summaries
        };
        for RepeatSummary { user, mut event, repeat_count } in expired_summaries {
            event.insert("repeated", Value::Int(repeat_count as i64));
            self.store_or_forward(Document::from_value(&event)?, user.as_deref())?;
        }
        Ok(())
    }
}
