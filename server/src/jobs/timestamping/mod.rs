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

mod status;

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use blockdb::api::witness::store_cosignatures;
use blockdb::proof::timestamp::{is_timestamp, timestamp_line};
use blockdb::proof::{Checkpoint, Note};
use blockdb::unstable::CollectionId;
use blockdb::unstable::system::Host;
use blockdb::{Code, Db, Error, Result, Timestamp};
use blockdb_audit::timestamp::{TimestampAuthority, TimestampRequest};
use blockdb_storage::https::{PostClient, Uri, parse_url};
use tokio::time::Instant;

use super::attestation::AttestationJobs;
use super::cosigning;
use super::driver::AttestationJob;
use crate::config::{Config, TimestampSettings, read_file};
use crate::context::duration_from_ms;
use crate::tasks::run_blocking;
pub use status::TimestampProgress;

/// A new time stamp whose time differs more from the clock of this machine raises the alert.
const CLOCK_SKEW_S_MAX: u64 = 600;
/// Limit for a response. A token with its certificates has some kilobytes.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// The configured authority.
#[derive(Debug)]
struct AuthorityClient {
    url: Uri,
    /// The name of its signature lines.
    name: String,
    authority: TimestampAuthority,
    http_client: PostClient,
}

impl AuthorityClient {
    /// Reads the certificate of the authority that the settings name.
    fn new(settings: &TimestampSettings) -> Result<Self> {
        let url = parse_authority_url(settings)?;
        let pem = read_file("timestamp.certificate", &settings.certificate)?;
        let authority = TimestampAuthority::from_pem(&pem).map_err(|error| {
            Error::invalid(format!("timestamp.certificate: {}", error.detail()))
        })?;
        let name = url.host().unwrap_or_default().to_owned();
        Ok(AuthorityClient {
            url,
            name,
            authority,
            http_client: PostClient::new(duration_from_ms(settings.timeout_ms))?,
        })
    }

    /// Requests a time stamp for the text of a checkpoint.
    async fn request_stamp(&self, text: &str) -> Result<Vec<u8>> {
        let request = TimestampRequest::new(text, Host::real().random.random_bytes())?;
        let body = request.encode()?.into();
        let media_type = "application/timestamp-query";
        let response = self.http_client.post(&self.url, media_type, body, RESPONSE_BYTES_MAX).await;
        let unavailable_error =
            |reason: String| Error::new(Code::Unavailable, format!("{}: {reason}", self.name));
        match response.map_err(unavailable_error)? {
            (200, response) => request.verify_response(&response, &self.authority),
            (status, _) => Err(unavailable_error(format!("status {status}"))),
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
        false => parse_authority_url(settings).map(drop),
    }
}

fn parse_authority_url(settings: &TimestampSettings) -> Result<Uri> {
    parse_url(&settings.url).filter(|_| !settings.url.contains('@')).ok_or_else(|| {
        Error::invalid("timestamp.url is invalid: use one like https://tsa.example.com/tsr")
    })
}

/// What the leader remembers of a collection.
#[derive(Clone, Copy, Debug, Default)]
struct LastStamp {
    /// A checkpoint of this size needs no time stamp.
    size: u64,
    /// When this server has received its last time stamp.
    stamped_at: Option<Instant>,
}

/// Requests time stamps for new checkpoints.
#[derive(Debug)]
pub struct TimestampingJob {
    settings: TimestampSettings,
    /// `None` while the file with the certificate has to be read.
    client: Option<AuthorityClient>,
    last_stamps: HashMap<CollectionId, LastStamp>,
}

impl AttestationJob for TimestampingJob {
    type Settings = TimestampSettings;

    fn settings(config: &Config) -> &TimestampSettings {
        &config.timestamp
    }

    fn start(group_jobs: &AttestationJobs, settings: &TimestampSettings) -> Option<Self> {
        group_jobs.timestamping.reset(TimestampProgress::default());
        let settings = Some(settings.clone()).filter(|settings| !settings.url.is_empty())?;
        Some(TimestampingJob { settings, client: None, last_stamps: HashMap::new() })
    }

    fn begin_tick(&mut self, group_jobs: &AttestationJobs) -> bool {
        if group_jobs.timestamping.is_backing_off(Instant::now()) {
            return false;
        }
        // Followers read the certificate too, so that an operator sees a wrong file before this node leads.
        if self.client.is_none() {
            let opened = AuthorityClient::new(&self.settings);
            group_jobs.timestamping.record_settings_error(opened.as_ref().err());
            self.client = opened.ok();
        }
        self.client.is_some()
    }

    async fn tick_as_leader(&mut self, group_jobs: &AttestationJobs) {
        let Some(client) = &self.client else { return };
        let interval = Duration::from_secs(u64::from(self.settings.interval_s));
        group_jobs.timestamping.begin_round(Instant::now(), interval);
        let result = run_round(group_jobs, client, interval, &mut self.last_stamps).await;
        group_jobs.timestamping.end_round(&result, Instant::now());
        if result.is_err() {
            // The operator may replace the file with the certificate meanwhile.
            self.client = None;
        }
    }

    fn tick_as_follower(&mut self, group_jobs: &AttestationJobs) {
        self.last_stamps.clear();
        group_jobs.timestamping.reset(TimestampProgress::default());
    }
}

/// Gets a time stamp for each collection that needs one. Ends at the first failure.
async fn run_round(
    group_jobs: &AttestationJobs,
    client: &AuthorityClient,
    interval: Duration,
    last_stamps: &mut HashMap<CollectionId, LastStamp>,
) -> Result<()> {
    // The order differs in each round, so a damaged collection does not stop all others.
    let due: HashMap<CollectionId, (String, u64)> = {
        let views = group_jobs.db.database().collections();
        let live: HashSet<CollectionId> = views.iter().map(|view| view.id).collect();
        last_stamps.retain(|id, _| live.contains(id));
        let signed = views.iter().filter_map(|view| {
            let id = &view.id;
            let size = view.signed_head?.size;
            let is_up_to_date = |last_stamp: &LastStamp| {
                last_stamp.size == size
                    || last_stamp.stamped_at.is_some_and(|at| at.elapsed() < interval)
            };
            let is_due = !last_stamps.get(id).is_some_and(is_up_to_date);
            is_due.then(|| (*id, (view.descriptor.name.clone(), size)))
        });
        signed.collect()
    };
    for (id, (name, size)) in due {
        match stamp_newest(group_jobs, client, &name, !last_stamps.contains_key(&id)).await {
            Ok(Some(size)) => {
                last_stamps.insert(id, LastStamp { size, stamped_at: Some(Instant::now()) });
            }
            Ok(None) => last_stamps.entry(id).or_default().size = size,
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
    group_jobs: &AttestationJobs,
    client: &AuthorityClient,
    name: &str,
    is_first_stamp: bool,
) -> Result<Option<u64>> {
    let db = group_jobs.db.clone();
    let collection = name.to_owned();
    let authority = is_first_stamp.then(|| client.authority.clone());
    let checkpoint_to_stamp = run_blocking("keeping a time stamp", move || {
        if let Some(authority) = authority {
            migrate_legacy_stamp(&db, &collection, &authority)?;
        }
        if db.database().timestamps().needs_timestamp(&collection)? {
            db.collection(&collection).last_checkpoint()
        } else {
            Ok(None)
        }
    });
    let Some(mut note) = checkpoint_to_stamp.await?.as_deref().map(Note::parse).transpose()? else {
        return Ok(None);
    };
    let size = Checkpoint::parse_text(note.text())?.size;
    let token = client.request_stamp(note.text()).await?;
    let time = client.authority.verify(&token, note.text())?;
    let now_us = group_jobs.db.database().wall_us();
    group_jobs.timestamping.record_clock_skew(clock_skew_message(
        &client.name,
        time,
        Timestamp::from_micros(now_us),
    ));

    let line = timestamp_line(&client.name, token)?;
    let db = group_jobs.db.clone();
    let name = name.to_owned();
    let (_, witnesses_min) =
        cosigning::settings::parse_witness_settings(&group_jobs.config.load().witness)?;
    run_blocking("keeping a time stamp", move || {
        db.database().timestamps().store(&name, note.text(), &line)?;
        // So the checkpoint itself contains it too.
        note.add_or_replace_signature(line)?;
        store_cosignatures(&db.collection(&name), &note.to_string(), &[], witnesses_min)
            .map(|_| Some(size))
    })
    .await
}

/// Keeps the time stamp that an earlier build has stored next to the cosignatures. Clients can write there too, so a
/// token that the authority has not signed is left out.
fn migrate_legacy_stamp(db: &Db, name: &str, authority: &TimestampAuthority) -> Result<()> {
    let Some(stored) = db.database().prover().last_cosigned(name)? else { return Ok(()) };
    let note = Note::parse(&stored.text)?;
    let mut lines = note.signatures().iter().filter(|line| is_timestamp(line));
    match lines.find(|line| authority.verify(&line.signature, note.text()).is_ok()) {
        Some(line) => db.database().timestamps().store(name, note.text(), line),
        None => Ok(()),
    }
}

/// A message for operators if the time of a new token is far from the own clock. The token is kept, because either
/// clock can be wrong.
fn clock_skew_message(authority: &str, time: Timestamp, now: Timestamp) -> Option<String> {
    let seconds = time.micros().abs_diff(now.micros()) / 1_000_000;
    (seconds > CLOCK_SKEW_S_MAX).then(|| {
        format!(
            "the last time stamp of {authority} is dated {time}, but it was {now} by the clock of this machine; correct \
             this clock, or use another authority"
        )
    })
}
