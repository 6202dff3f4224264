//! Asks a time-stamping authority (RFC 3161) to confirm when a checkpoint existed.
//!
//! ```text
//!   snapshot ─▶ due: new checkpoints ─▶ the authority ─▶ token, verified ─▶ the database, next to the cosignatures
//!                                            │
//!                                            └─▶ standing ─▶ alert
//! ```
//!
//! Nothing waits for the authority. If it does not answer, it is asked again after a pause. Only the leader of a cluster asks.

pub mod token;

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::http::Uri;
use blockdb::api::witness::store;
use blockdb::collection::CollectionId;
use blockdb::host::Host;
use blockdb::proof::timestamp::{is_timestamp, timestamp_line};
use blockdb::proof::{Checkpoint, Note};
use blockdb::{Code, Db, Error, Result};
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use crate::attesting::Attesting;
use crate::config::{Config, TimestampSettings, read_file};
use crate::cosigning;
use crate::cosigning::sender::Sender;
use crate::running::ms;
use token::{Authority, Request};

/// How often new checkpoints are looked for.
const LOOK: Duration = Duration::from_secs(1);
/// Pause after the first failure, and the longest one. Each failure doubles it.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// Time without a valid time stamp that raises no alert.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// Limit for an answer. A token with its certificates has some kilobytes.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// The failure of the authority, for the alert.
#[derive(Debug, Default)]
pub struct Standing(Mutex<Option<Failure>>);

#[derive(Clone, Debug)]
struct Failure {
    since: Instant,
    until: Instant,
    pause: Duration,
    why: String,
}

impl Standing {
    fn failure(&self) -> Option<Failure> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn note(&self, answered: &Result<()>, now: Instant) {
        let before = self.failure();
        let failure = answered.as_ref().err().map(|error| {
            let pause = before.as_ref().map_or(PAUSE_MIN, |it| (it.pause * 2).min(PAUSE_MAX));
            let since = before.map_or(now, |it| it.since);
            Failure { since, until: now + pause, pause, why: error.detail().to_owned() }
        });
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = failure;
    }

    /// A message for operators if there was no valid time stamp for long.
    pub fn complaint(&self, now: Instant) -> Option<String> {
        let failure = self.failure()?;
        let seconds = now.duration_since(failure.since);
        let why = failure.why;
        (seconds > SILENCE_MAX)
            .then(|| format!("no time stamps for {} s: {why}", seconds.as_secs()))
    }
}

/// The configured authority.
#[derive(Debug)]
struct Asked {
    url: Uri,
    /// The name of its signature lines.
    name: String,
    authority: Authority,
    sender: Sender,
}

impl Asked {
    /// Reads the settings. `None` if they name no authority.
    fn new(settings: &TimestampSettings) -> Result<Option<Self>> {
        if settings.url.is_empty() {
            return Ok(None);
        }
        let url = url_of(settings)?;
        let pem = read_file("timestamp.certificate", &settings.certificate)?;
        let authority = Authority::from_pem(&pem).map_err(|error| {
            Error::invalid(format!("timestamp.certificate: {}", error.detail()))
        })?;
        let name = url.host().unwrap_or_default().to_owned();
        Ok(Some(Asked { url, name, authority, sender: Sender::new(ms(settings.timeout_ms))? }))
    }

    /// Requests a time stamp for the text of a checkpoint.
    async fn stamp(&self, text: &str) -> Result<Vec<u8>> {
        let request = Request::new(text, Host::real().random.array())?;
        let body = request.encode()?.into();
        let kind = "application/timestamp-query";
        let answer = self.sender.exchange(&self.url, kind, body, ANSWER_BYTES_MAX).await;
        let failed = |why: String| Error::new(Code::Unavailable, format!("{}: {why}", self.name));
        match answer.map_err(failed)? {
            (200, answer) => request.read(&answer, &self.authority),
            (status, _) => Err(failed(format!("status {status}"))),
        }
    }
}

/// Checks the settings without reading files.
pub fn check(settings: &TimestampSettings) -> Result<()> {
    match settings.url.is_empty() {
        true => Ok(()),
        false if settings.certificate.is_empty() => Err(Error::invalid(
            "timestamp.certificate is missing: the server verifies each time stamp with it",
        )),
        false => url_of(settings).map(drop),
    }
}

fn url_of(settings: &TimestampSettings) -> Result<Uri> {
    let url: Option<Uri> = settings.url.parse().ok();
    let is_good = |url: &Uri| {
        let has_host = url.host().is_some_and(|host| !host.is_empty());
        matches!(url.scheme_str(), Some("http" | "https"))
            && has_host
            && !settings.url.contains('@')
    };
    url.filter(is_good).ok_or_else(|| {
        Error::invalid("timestamp.url is invalid: use one like https://tsa.example.com/tsr")
    })
}

/// A checkpoint that has, or had, a time stamp.
#[derive(Clone, Copy, Debug)]
struct Stamped {
    size: u64,
    at: Instant,
}

/// Requests time stamps for new checkpoints, until the future is dropped.
pub async fn run(group: Arc<Attesting>) {
    let mut settings = TimestampSettings::default();
    let (mut asked, mut stamped) = (None, HashMap::new());
    loop {
        crate::beat::next(LOOK).await;
        let config = group.config.load_full();
        if config.timestamp != settings {
            settings = config.timestamp.clone();
            asked = Asked::new(&settings).unwrap_or_else(|error| {
                tracing::error!(%error, "no time stamps are requested");
                None
            });
            stamped.clear();
            group.timestamping.note(&Ok(()), Instant::now());
        }
        let Some(asked) = &asked else { continue };
        let is_paused = || {
            let failure = group.timestamping.failure();
            failure.is_some_and(|failure| Instant::now() < failure.until)
        };
        if !group.leads() {
            // The new leader asks, and reports failures.
            group.timestamping.note(&Ok(()), Instant::now());
            continue;
        }
        if is_paused() {
            continue;
        }
        let (db, known) = (group.db.clone(), stamped.clone());
        let found = spawn_blocking(move || due(&db, &config, known)).await;
        // After a panic, which is logged, the next round looks again.
        let Ok((known, due)) = found else { continue };
        stamped = known;
        if due.is_empty() {
            // The collection of an earlier failure may have been dropped.
            group.timestamping.note(&Ok(()), Instant::now());
        }
        for target in due {
            let stamp = add_stamp(&group, asked, &target).await;
            group.timestamping.note(&stamp, Instant::now());
            if let Err(error) = stamp {
                tracing::debug!(collection = target.name, %error, "a checkpoint has no time stamp");
                break;
            }
            stamped.insert(target.id, Stamped { size: target.size, at: Instant::now() });
        }
    }
}

/// A checkpoint without a time stamp.
#[derive(Debug)]
struct Target {
    id: CollectionId,
    name: String,
    size: u64,
    note: Note,
}

/// Returns the checkpoints that need a time stamp now, and updates the known ones.
fn due(
    db: &Db,
    config: &Config,
    mut stamped: HashMap<CollectionId, Stamped>,
) -> (HashMap<CollectionId, Stamped>, Vec<Target>) {
    let state = db.database().shard.snapshot();
    let live: HashSet<CollectionId> = state.names.values().copied().collect();
    stamped.retain(|id, _| live.contains(id));
    // Receipts contain the checkpoint that witnesses have signed, so each of these gets a time stamp.
    let has_witnesses = !config.witness.witnesses.is_empty();
    let pause = Duration::from_secs(u64::from(config.timestamp.interval_s));
    let mut due = Vec::new();
    for id in &live {
        let Some(view) = state.collections.get(id) else { continue };
        let Some(signed) = view.signed else { continue };
        let is_settled = |known: &Stamped| {
            known.size == signed.size || (!has_witnesses && known.at.elapsed() < pause)
        };
        if stamped.get(id).is_some_and(is_settled) {
            continue;
        }
        let name = view.descriptor.name.clone();
        match newest(db, &name) {
            Ok(Some((size, origin, note))) => {
                if note.signatures().iter().any(is_timestamp) {
                    stamped.insert(*id, Stamped { size, at: Instant::now() });
                } else if !has_witnesses || note.signatures().iter().any(|it| it.name != origin) {
                    due.push(Target { id: *id, name, size, note });
                }
            }
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(name, %error, "the checkpoint cannot be read for a time stamp");
            }
        }
    }
    (stamped, due)
}

/// The newest checkpoint of a collection: its size, its origin and its note.
fn newest(db: &Db, name: &str) -> Result<Option<(u64, String, Note)>> {
    let Some(text) = db.collection(name).last_checkpoint()? else { return Ok(None) };
    let note = Note::parse(&text)?;
    let checkpoint = Checkpoint::parse_text(note.text())?;
    Ok(Some((checkpoint.size, checkpoint.origin, note)))
}

/// Gets a time stamp for a checkpoint, and stores it.
async fn add_stamp(group: &Attesting, asked: &Asked, target: &Target) -> Result<()> {
    let mut note = target.note.clone();
    let token = asked.stamp(note.text()).await?;
    note.put(timestamp_line(&asked.name, token)?)?;
    let collection = group.db.collection(&target.name);
    let (_, witnesses_min) = cosigning::settings::read(&group.config.load().witness)?;
    let stored =
        spawn_blocking(move || store(&collection, &note.to_string(), &[], witnesses_min)).await;
    let panicked = |_| Err(Error::new(Code::Internal, "storing a time stamp panicked"));
    stored.unwrap_or_else(panicked).map(drop)
}
