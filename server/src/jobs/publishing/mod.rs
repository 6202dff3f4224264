//! Copies signed checkpoints to a store outside of the server, where the owner of the signing key cannot change them.
//!
//! Each round first signs the logs that have new blocks, because the engine alone does so only every minute. Nothing
//! waits for the storage. If a copy fails, the newest checkpoint is tried again in the next round. Only the leader of
//! a cluster publishes.

mod findings;

use std::collections::BTreeMap;
use std::time::Duration;

use blockdb::hosting::{CollectionId, Signed};
use blockdb::proof::{Checkpoint, Note};
use blockdb::{Code, Db, Error, Result};
use blockdb_storage::{Place, PlaceOptions, latest, publish, publish_copy};
use futures_util::{StreamExt, stream};
use tokio::time::Instant;

use super::attesting::Attesting;
use super::driver::{Job, LOOK};
use crate::config::{Config, PublishSettings};
use crate::running::ms;
use crate::tasks::blocking;
pub use findings::Findings;

/// Checkpoints that are sent at the same time.
const SENT_AT_ONCE: usize = 8;

/// The last published checkpoint of each collection.
type Sent = BTreeMap<CollectionId, Signed>;

/// The newest checkpoint of a collection, which may need to be published.
struct NewestCheckpoint {
    /// The id of the collection.
    id: CollectionId,
    /// The size and the root of the checkpoint.
    head: Signed,
    /// The name of the collection.
    name: String,
}

/// Opens the object store in the settings; `None` if nothing is published. This sends no request.
pub fn open(settings: &PublishSettings) -> Result<Option<Place>> {
    if settings.place.is_empty() {
        return Ok(None);
    }
    let options = PlaceOptions {
        retain_days: Some(settings.retain_days).filter(|days| *days > 0),
        timeout: Some(ms(settings.timeout_ms)),
        ..settings.place_options()
    };
    let place = Place::open(&settings.place, &options);
    place.map(Some).map_err(|error| Error::invalid(format!("publish.place: {}", error.detail())))
}

/// Publishes new checkpoints at each interval.
#[derive(Debug)]
pub struct Publishing {
    place: Place,
    interval: Duration,
    sent: Sent,
    /// When the last round began.
    began: Option<Instant>,
}

impl Job for Publishing {
    type Settings = PublishSettings;

    fn settings(config: &Config) -> &PublishSettings {
        &config.publish
    }

    fn start(group: &Attesting, settings: &PublishSettings) -> Option<Self> {
        let place = open(settings).unwrap_or_else(|error| {
            tracing::error!(%error, "no checkpoint is published");
            None
        });
        group.published.begin(place.as_ref().map(Place::to_string));
        let interval = ms(settings.interval_ms);
        Some(Publishing { place: place?, interval, sent: Sent::new(), began: None })
    }

    fn until_next_turn(&self) -> Duration {
        LOOK.min(self.interval)
    }

    async fn ask(&mut self, group: &Attesting) {
        if self.began.is_none_or(|began| began.elapsed() >= self.interval) {
            self.began = Some(Instant::now());
            round(group, &self.place, &mut self.sent).await;
        }
    }

    fn stand_by(&mut self, group: &Attesting) {
        group.published.note_complete();
    }
}

/// Signs the logs with new blocks, and publishes the newest checkpoint of each collection that has a new one.
async fn round(group: &Attesting, place: &Place, sent: &mut Sent) {
    let db = &group.db;
    if let Err(error) = sign(db.clone()).await {
        // Checkpoints that were signed before are still copied.
        tracing::warn!(%error, "new blocks cannot be signed for publishing");
    }
    let due = changed(db, sent);
    if due.is_empty() {
        return group.published.note_complete();
    }
    group.published.note_waiting(Instant::now());
    let mut sending = stream::iter(due)
        .map(|NewestCheckpoint { id, head: signed, name }| async move {
            let outcome = send(db.clone(), place, &name, signed).await;
            (id, signed, name, outcome)
        })
        .buffer_unordered(SENT_AT_ONCE);
    let mut is_complete = true;
    while let Some((id, signed, name, outcome)) = sending.next().await {
        match outcome {
            Ok(true) => {
                sent.insert(id, signed);
                let clock = &group.db.database().host().clock;
                group.published.note_stored(clock.wall_us());
                group.published.note_copy(id, signed.size, clock.wall_us());
            }
            // It is being signed.
            Ok(false) => {}
            Err(error) => {
                tracing::debug!(name, %error, "a checkpoint was not published");
                group.published.note_failure(&name, &error);
                is_complete = false;
            }
        }
    }
    if is_complete {
        group.published.note_complete();
    }
}

async fn sign(db: Db) -> Result<()> {
    blocking("signing the logs", move || db.database().sign_waiting()).await
}

/// The collections whose newest checkpoint is not in `sent`. Forgets dropped collections.
fn changed(db: &Db, sent: &mut Sent) -> Vec<NewestCheckpoint> {
    let live = db.database().collections().into_iter();
    let live = live.filter_map(|view| Some((view.id, view.signed?, view.descriptor.name.clone())));
    let live: BTreeMap<_, _> = live.map(|(id, signed, name)| (id, (signed, name))).collect();
    sent.retain(|id, _| live.contains_key(id));
    let all =
        live.into_iter().map(|(id, (signed, name))| NewestCheckpoint { id, head: signed, name });
    all.filter(|newest| sent.get(&newest.id) != Some(&newest.head)).collect()
}

/// Publishes the checkpoint `signed` or a newer one. Returns false if none of them can be read yet.
async fn send(db: Db, place: &Place, name: &str, signed: Signed) -> Result<bool> {
    let collection = db.collection(name);
    let read = blocking("reading a checkpoint", move || collection.last_checkpoint()).await;
    let Some(note) = read? else { return Ok(false) };
    let checkpoint = Checkpoint::parse_text(Note::parse(&note)?.text())?;
    if checkpoint.size < signed.size {
        return Ok(false);
    }
    if let Some(last) = latest(place, &checkpoint.origin).await?
        && let Some(how) = contradiction(db, name, &last).await?
    {
        // Auditors with a web address read only `latest`, so it must remain. Others get the evidence of both
        // histories.
        publish_copy(place, &note).await?;
        let detail = format!(
            "{place}: the newest published checkpoint of {} has {} leaves, and {how}; it is kept; run `blockdb verify \
             --against {place}`",
            last.origin, last.size
        );
        return Err(Error::new(Code::IntegrityViolation, detail));
    }
    publish(place, &note).await?;
    Ok(true)
}

/// How the log of the collection `name` differs from a checkpoint that was published; `None` if it contains it.
async fn contradiction(db: Db, name: &str, published: &Checkpoint) -> Result<Option<String>> {
    let name = name.to_owned();
    let published = published.clone();
    let compare = move || db.database().contradiction(&name, &published);
    blocking("comparing a checkpoint", compare).await
}
