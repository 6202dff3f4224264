//! Copies signed checkpoints to a store outside of the server, where the owner of the signing key cannot change them.
//!
//! Each round first signs the logs that have new blocks, because the engine alone does so only every minute. Nothing
//! waits for the storage. If a copy fails, the newest checkpoint is tried again in the next round. Only the leader of
//! a cluster publishes.

mod status;

use std::collections::BTreeMap;
use std::time::Duration;

use blockdb::proof::{Checkpoint, Note};
use blockdb::unstable::{CollectionId, TreeHead};
use blockdb::{Code, Db, Error, Result};
use blockdb_storage::{
    ObjectStorage, ObjectStoreOptions, publish_signed_checkpoint, publish_without_updating_latest,
    read_latest_checkpoint,
};
use futures_util::{StreamExt, stream};
use tokio::time::Instant;

use super::attestation::AttestationJobs;
use super::driver::{AttestationJob, POLL_INTERVAL};
use crate::config::{Config, PublishSettings};
use crate::context::duration_from_ms;
use crate::tasks::run_blocking;
pub use status::PublishProgress;

/// Checkpoints that are sent at the same time.
const CONCURRENT_UPLOADS_MAX: usize = 8;

/// The last published checkpoint of each collection.
type PublishedHeads = BTreeMap<CollectionId, TreeHead>;

/// The newest checkpoint of a collection, which may need to be published.
struct NewestCheckpoint {
    /// The id of the collection.
    id: CollectionId,
    /// The size and the root of the checkpoint.
    tree_head: TreeHead,
    /// The name of the collection.
    name: String,
}

/// Opens the object store in the settings; `None` if nothing is published. This sends no request.
pub fn open_object_store(settings: &PublishSettings) -> Result<Option<ObjectStorage>> {
    if settings.place.is_empty() {
        return Ok(None);
    }
    let options = ObjectStoreOptions {
        is_public: true,
        retain_days: Some(settings.retain_days).filter(|days| *days > 0),
        timeout: Some(duration_from_ms(settings.timeout_ms)),
        ..settings.place_options()
    };
    let object_store = ObjectStorage::open(&settings.place, &options);
    object_store
        .map(Some)
        .map_err(|error| Error::invalid(format!("publish.place: {}", error.detail())))
}

/// Publishes new checkpoints at each interval.
#[derive(Debug)]
pub struct PublishingJob {
    object_store: ObjectStorage,
    interval: Duration,
    published_heads: PublishedHeads,
    /// When the last round began.
    round_started_at: Option<Instant>,
}

impl AttestationJob for PublishingJob {
    type Settings = PublishSettings;

    fn settings(config: &Config) -> &PublishSettings {
        &config.publish
    }

    fn start(jobs: &AttestationJobs, settings: &PublishSettings) -> Option<Self> {
        let object_store = open_object_store(settings).unwrap_or_else(|error| {
            tracing::error!(%error, "no checkpoint is published");
            None
        });
        jobs.publishing.reset_destination(object_store.as_ref().map(ObjectStorage::to_string));
        let interval = duration_from_ms(settings.interval_ms);
        Some(PublishingJob {
            object_store: object_store?,
            interval,
            published_heads: PublishedHeads::new(),
            round_started_at: None,
        })
    }

    fn until_next_tick(&self) -> Duration {
        POLL_INTERVAL.min(self.interval)
    }

    async fn tick_as_leader(&mut self, jobs: &AttestationJobs) {
        if self.round_started_at.is_none_or(|began| began.elapsed() >= self.interval) {
            self.round_started_at = Some(Instant::now());
            run_round(jobs, &self.object_store, &mut self.published_heads).await;
        }
    }

    fn tick_as_follower(&mut self, jobs: &AttestationJobs) {
        jobs.publishing.record_nothing_pending();
    }
}

/// Signs the logs with new blocks, and publishes the newest checkpoint of each collection that has a new one.
async fn run_round(
    jobs: &AttestationJobs,
    object_store: &ObjectStorage,
    published: &mut PublishedHeads,
) {
    let db = &jobs.db;
    if let Err(error) = sign_pending_logs(db.clone()).await {
        // Checkpoints that were signed before are still copied.
        tracing::warn!(%error, "new blocks cannot be signed for publishing");
    }
    let unpublished = unpublished_checkpoints(db, published);
    if unpublished.is_empty() {
        return jobs.publishing.record_nothing_pending();
    }
    jobs.publishing.record_waiting(Instant::now());
    let mut uploads = stream::iter(unpublished)
        .map(|NewestCheckpoint { id, tree_head: head, name }| async move {
            let outcome = publish_checkpoint(db.clone(), object_store, &name, head).await;
            (id, head, name, outcome)
        })
        .buffer_unordered(CONCURRENT_UPLOADS_MAX);
    let mut is_complete = true;
    while let Some((id, head, name, outcome)) = uploads.next().await {
        match outcome {
            Ok(true) => {
                published.insert(id, head);
                let clock = &jobs.db.database().host().clock;
                jobs.publishing.record_publish_success(clock.wall_us());
                jobs.publishing.record_published_size(id, head.size, clock.wall_us());
            }
            // It is being signed.
            Ok(false) => {}
            Err(error) => {
                tracing::debug!(name, %error, "a checkpoint was not published");
                jobs.publishing.record_failure(&name, &error);
                is_complete = false;
            }
        }
    }
    if is_complete {
        jobs.publishing.record_nothing_pending();
    }
}

async fn sign_pending_logs(db: Db) -> Result<()> {
    run_blocking("signing the logs", move || db.database().sign_pending()).await
}

/// The collections whose newest checkpoint is not in `published`. Forgets dropped collections.
fn unpublished_checkpoints(db: &Db, published: &mut PublishedHeads) -> Vec<NewestCheckpoint> {
    let live = db.database().collections().into_iter();
    let live =
        live.filter_map(|view| Some((view.id, view.signed_head?, view.descriptor.name.clone())));
    let live: BTreeMap<_, _> = live.map(|(id, head, name)| (id, (head, name))).collect();
    published.retain(|id, _| live.contains_key(id));
    let checkpoints =
        live.into_iter().map(|(id, (head, name))| NewestCheckpoint { id, tree_head: head, name });
    checkpoints.filter(|newest| published.get(&newest.id) != Some(&newest.tree_head)).collect()
}

/// Publishes the checkpoint `head` or a newer one. Returns false if none of them can be read yet.
async fn publish_checkpoint(
    db: Db,
    object_store: &ObjectStorage,
    name: &str,
    head: TreeHead,
) -> Result<bool> {
    let collection = db.collection(name);
    let read_result =
        run_blocking("reading a checkpoint", move || collection.last_checkpoint()).await;
    let Some(note) = read_result? else { return Ok(false) };
    let checkpoint = Checkpoint::parse_text(Note::parse(&note)?.text())?;
    if checkpoint.size < head.size {
        return Ok(false);
    }
    if let Some(latest_published) = read_latest_checkpoint(object_store, &checkpoint.origin).await?
        && let Some(difference) = detect_fork(db, name, &latest_published).await?
    {
        // Auditors with a web address read only `latest`, so it must remain. Others get the evidence of both
        // histories.
        match publish_without_updating_latest(object_store, &note).await {
            // The store has a checkpoint of this size from the other history. The error below reports this fork too.
            Err(error) if error.code() == Code::IntegrityViolation => {}
            copied => drop(copied?),
        }
        let detail = format!(
            "{object_store}: the newest published checkpoint of {} has {} leaves, and {difference}; it is kept; run `blockdb verify \
             --against {object_store}`",
            latest_published.origin, latest_published.size
        );
        return Err(Error::new(Code::IntegrityViolation, detail));
    }
    publish_signed_checkpoint(object_store, &note).await?;
    Ok(true)
}

/// How the log of the collection `name` differs from a checkpoint that was published; `None` if it contains it.
async fn detect_fork(db: Db, name: &str, published: &Checkpoint) -> Result<Option<String>> {
    let name = name.to_owned();
    let published = published.clone();
    let compare = move || db.database().find_contradiction(&name, &published);
    run_blocking("comparing a checkpoint", compare).await
}
