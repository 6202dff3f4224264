//! Asks a time-stamping authority (RFC 3161) to confirm when a checkpoint existed.
//!
//! ```text
//!   snapshot ─▶ due: new checkpoints ─▶ the authority ─▶ token, verified ─▶ the database keeps it
//!                                            │
//!                                            └─▶ status ─▶ alert
//! ```
//!
//! Nothing waits for the authority. If it does not respond, it is asked again after a pause. Only the leader of a
//! cluster asks.

mod findings;

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use blockdb::api::witness::store;
use blockdb::hosting::CollectionId;
use blockdb::hosting::system::Host;
use blockdb::proof::timestamp::{is_timestamp, timestamp_line};
use blockdb::proof::{Checkpoint, Note};
use blockdb::{Code, Db, Error, Result, Timestamp};
use blockdb_audit::timestamp::{Authority, Request};
use blockdb_storage::https::{Sender, Uri, parse_url};
use tokio::time::Instant;

use super::attesting::Attesting;
use super::cosigning;
use super::driver::Job;
use crate::config::{Config, TimestampSettings, read_file};
use crate::running::ms;
use crate::tasks::blocking;
pub use findings::Findings;

/// A new time stamp whose time differs more from the clock of this machine raises the alert.
const CLOCKS_APART_S_MAX: u64 = 600;
/// Limit for a response. A token with its certificates has some kilobytes.
const ANSWER_BYTES_MAX: usize = 64 << 10;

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
    /// Reads the certificate of the authority that the settings name.
    fn new(settings: &TimestampSettings) -> Result<Self> {
        let url = url_of(settings)?;
        let pem = read_file("timestamp.certificate", &settings.certificate)?;
        let authority = Authority::from_pem(&pem).map_err(|error| {
            Error::invalid(format!("timestamp.certificate: {}", error.detail()))
        })?;
        let name = url.host().unwrap_or_default().to_owned();
        Ok(Asked { url, name, authority, sender: Sender::new(ms(settings.timeout_ms))? })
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
    parse_url(&settings.url).filter(|_| !settings.url.contains('@')).ok_or_else(|| {
        Error::invalid("timestamp.url is invalid: use one like https://tsa.example.com/tsr")
    })
}

/// What the leader remembers of a collection.
#[derive(Clone, Copy, Debug, Default)]
struct Known {
    /// A checkpoint of this size needs no time stamp.
    size: u64,
    /// When this server has received its last time stamp.
    stamped_at: Option<Instant>,
}

/// Requests time stamps for new checkpoints.
#[derive(Debug)]
pub struct Timestamping {
    settings: TimestampSettings,
    /// `None` while the file with the certificate has to be read.
    asked: Option<Asked>,
    known: HashMap<CollectionId, Known>,
}

impl Job for Timestamping {
    type Settings = TimestampSettings;

    fn settings(config: &Config) -> &TimestampSettings {
        &config.timestamp
    }

    fn start(group: &Attesting, settings: &TimestampSettings) -> Option<Self> {
        group.timestamping.reset(Findings::default());
        let settings = Some(settings.clone()).filter(|settings| !settings.url.is_empty())?;
        Some(Timestamping { settings, asked: None, known: HashMap::new() })
    }

    fn prepare(&mut self, group: &Attesting) -> bool {
        if group.timestamping.is_paused(Instant::now()) {
            return false;
        }
        // Followers read the certificate too, so that an operator sees a wrong file before this node leads.
        if self.asked.is_none() {
            let opened = Asked::new(&self.settings);
            group.timestamping.note_settings(opened.as_ref().err());
            self.asked = opened.ok();
        }
        self.asked.is_some()
    }

    async fn ask(&mut self, group: &Attesting) {
        let Some(asked) = &self.asked else { return };
        let interval = Duration::from_secs(u64::from(self.settings.interval_s));
        group.timestamping.begin_round(Instant::now(), interval);
        let done = round(group, asked, interval, &mut self.known).await;
        group.timestamping.end_round(&done, Instant::now());
        if done.is_err() {
            // The operator may replace the file with the certificate meanwhile.
            self.asked = None;
        }
    }

    fn stand_by(&mut self, group: &Attesting) {
        self.known.clear();
        group.timestamping.reset(Findings::default());
    }
}

/// Gets a time stamp for each collection that needs one. Ends at the first failure.
async fn round(
    group: &Attesting,
    asked: &Asked,
    interval: Duration,
    known: &mut HashMap<CollectionId, Known>,
) -> Result<()> {
    // The order differs in each round, so a damaged collection does not stop all others.
    let due: HashMap<CollectionId, (String, u64)> = {
        let views = group.db.database().collections();
        let live: HashSet<CollectionId> = views.iter().map(|view| view.id).collect();
        known.retain(|id, _| live.contains(id));
        let signed = views.iter().filter_map(|view| {
            let id = &view.id;
            let size = view.signed?.size;
            let is_settled = |known: &Known| {
                known.size == size || known.stamped_at.is_some_and(|at| at.elapsed() < interval)
            };
            let is_due = !known.get(id).is_some_and(is_settled);
            is_due.then(|| (*id, (view.descriptor.name.clone(), size)))
        });
        signed.collect()
    };
    for (id, (name, size)) in due {
        match stamp_newest(group, asked, &name, !known.contains_key(&id)).await {
            Ok(Some(size)) => {
                known.insert(id, Known { size, stamped_at: Some(Instant::now()) });
            }
            Ok(None) => known.entry(id).or_default().size = size,
            // It was dropped, or has moved to another group.
            Err(error) if matches!(error.code(), Code::CollectionNotFound | Code::NotLeader) => {}
            Err(error) => {
                tracing::debug!(collection = name, %error, "a checkpoint has no time stamp");
                return Err(error);
            }
        }
    }
    Ok(())
}

/// Gets a time stamp for the newest checkpoint of a collection, and keeps it. Returns its size, or `None` if it needs
/// none.
async fn stamp_newest(
    group: &Attesting,
    asked: &Asked,
    name: &str,
    is_first: bool,
) -> Result<Option<u64>> {
    let db = group.db.clone();
    let collection = name.to_owned();
    let authority = is_first.then(|| asked.authority.clone());
    let newest = blocking("keeping a time stamp", move || {
        if let Some(authority) = authority {
            keep_stored(&db, &collection, &authority)?;
        }
        match db.database().timestamps().is_due(&collection)? {
            true => db.collection(&collection).last_checkpoint(),
            false => Ok(None),
        }
    });
    let Some(mut note) = newest.await?.as_deref().map(Note::parse).transpose()? else {
        return Ok(None);
    };
    let size = Checkpoint::parse_text(note.text())?.size;
    let token = asked.stamp(note.text()).await?;
    let time = asked.authority.verify(&token, note.text())?;
    let now_us = group.db.database().wall_us();
    group.timestamping.note_time(difference(&asked.name, time, Timestamp::from_micros(now_us)));

    let line = timestamp_line(&asked.name, token)?;
    let db = group.db.clone();
    let name = name.to_owned();
    let (_, witnesses_min) = cosigning::settings::read(&group.config.load().witness)?;
    blocking("keeping a time stamp", move || {
        db.database().timestamps().keep(&name, note.text(), &line)?;
        // So the checkpoint itself contains it too.
        note.put(line)?;
        store(&db.collection(&name), &note.to_string(), &[], witnesses_min).map(|_| Some(size))
    })
    .await
}

/// Keeps the time stamp that an earlier build has stored next to the cosignatures. Clients can write there too, so a
/// token that the authority has not signed is left out.
fn keep_stored(db: &Db, name: &str, authority: &Authority) -> Result<()> {
    let Some(stored) = db.database().prover().last_cosigned(name)? else { return Ok(()) };
    let note = Note::parse(&stored.text)?;
    let mut lines = note.signatures().iter().filter(|line| is_timestamp(line));
    match lines.find(|line| authority.verify(&line.signature, note.text()).is_ok()) {
        Some(line) => db.database().timestamps().keep(name, note.text(), line),
        None => Ok(()),
    }
}

/// A message for operators if the time of a new token is far from the own clock. The token is kept, because either
/// clock can be wrong.
fn difference(authority: &str, time: Timestamp, now: Timestamp) -> Option<String> {
    let seconds = time.micros().abs_diff(now.micros()) / 1_000_000;
    (seconds > CLOCKS_APART_S_MAX).then(|| {
        format!(
            "the last time stamp of {authority} is dated {time}, but it was {now} by the clock of this machine; correct \
             this clock, or use another authority"
        )
    })
}
