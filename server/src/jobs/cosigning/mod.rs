//! Asks witnesses to cosign the checkpoints of the server's database (C2SP tlog-witness).
//!
//! ```text
//!   snapshot ─▶ targets: new checkpoints ─▶ a task for each witness ─▶ cosignature ─▶ the database
//!                                                   │
//!                                                   └─▶ status ─▶ alert, metrics
//! ```
//!
//! Nothing waits for a witness, and no witness waits for another one. One that does not respond is asked again after a
//! pause. Only the leader of a cluster asks.

mod findings;
pub mod settings;
mod targets;

use std::sync::Arc;

use arc_swap::ArcSwap;
use blockdb::api::witness::{Exchange, store};
use blockdb::hosting::system::Mutex;
use blockdb::hosting::{CollectionId, Signed};
use blockdb::proof::{Note, VerifierKey};
use blockdb::{Code, Collection, Db, Error, Result};
use blockdb_audit::cosigning::cosignature;
use blockdb_storage::https::Sender;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::attesting::Attesting;
use super::driver::Job;
use crate::config::{Config, WitnessSettings};
use crate::running::ms;
use crate::tasks::{blocking, spawn_blocking};
pub use findings::Asked;
use findings::Request;
use targets::Targets;

/// The witnesses of a running server.
pub type Roster = ArcSwap<Vec<Arc<Asked>>>;

/// The witnesses, and how to reach them.
#[derive(Debug)]
struct Witnesses {
    all: Vec<Arc<Asked>>,
    keys: Vec<VerifierKey>,
    /// How many of them must sign.
    needed: usize,
    sender: Sender,
}

impl Witnesses {
    fn new(settings: &WitnessSettings) -> Result<Self> {
        let (addresses, needed) = settings::read(settings)?;
        let keys = addresses.iter().map(|address| address.key.clone()).collect();
        let all = addresses.into_iter().map(|address| Arc::new(Asked::new(address))).collect();
        Ok(Witnesses { all, keys, needed, sender: Sender::new(ms(settings.timeout_ms))? })
    }
}

/// Asks the configured witnesses about each new checkpoint.
#[derive(Debug)]
pub struct Cosigning {
    witnesses: Arc<Witnesses>,
    targets: Targets,
    /// Dropping it ends all requests.
    requests: JoinSet<()>,
}

impl Job for Cosigning {
    type Settings = WitnessSettings;

    fn settings(config: &Config) -> &WitnessSettings {
        &config.witness
    }

    fn start(group: &Attesting, settings: &WitnessSettings) -> Option<Self> {
        let witnesses = Witnesses::new(settings);
        let witnesses =
            witnesses.inspect_err(|error| tracing::error!(%error, "no witness is asked")).ok();
        let all = witnesses.as_ref().map(|witnesses| witnesses.all.clone());
        group.witnesses.store(Arc::new(all.unwrap_or_default()));
        let witnesses = Arc::new(witnesses.filter(|witnesses| !witnesses.all.is_empty())?);
        Some(Cosigning { witnesses, targets: Targets::default(), requests: JoinSet::new() })
    }

    fn prepare(&mut self, _: &Attesting) -> bool {
        // Remove the requests that have ended.
        while self.requests.try_join_next().is_some() {}
        true
    }

    async fn ask(&mut self, group: &Attesting) {
        let Cosigning { witnesses, targets, requests } = self;
        *targets = refreshed(witnesses, &group.db, std::mem::take(targets)).await;
        ask_all(witnesses, &group.db, targets, requests);
    }

    fn stand_by(&mut self, _: &Attesting) {
        self.witnesses.all.iter().for_each(|witness| witness.retain(|_| false));
        self.targets = Targets::default();
    }
}

async fn refreshed(witnesses: &Arc<Witnesses>, db: &Db, mut targets: Targets) -> Targets {
    let db = db.clone();
    let witnesses = witnesses.clone();
    let refreshed = spawn_blocking(move || {
        targets.refresh(&db, &witnesses.all);
        targets
    });
    // After a panic, which is logged, everything is read again.
    refreshed.await.unwrap_or_default()
}

/// A checkpoint for one witness.
struct Question {
    /// Marks the request to this witness as running until it is dropped.
    request: Request,
    /// Gives the consistency proof, and stores the cosigned checkpoint.
    collection: Collection,
    /// The id of the collection, under which the result is recorded for the witness.
    id: CollectionId,
    /// The size and the root that the witness has to cosign.
    signed: Signed,
    /// The checkpoint with its signatures so far. The tasks of all witnesses share it, and each
    /// adds its own. The lock is never held across an `await`.
    note: Arc<Mutex<Note>>,
}

/// Begins to ask the witnesses that have not cosigned the newest checkpoint of a collection.
fn ask_all(witnesses: &Arc<Witnesses>, db: &Db, targets: &mut Targets, requests: &mut JoinSet<()>) {
    let all = &witnesses.all;
    let now = Instant::now();
    for (id, target) in &mut targets.all {
        let id = *id;
        let signed = target.signed;
        let Some(note) = &target.note else { continue };
        let cosigned = all.iter().filter(|witness| witness.has_cosigned(id, signed)).count();
        if cosigned == all.len() {
            target.note = None;
            continue;
        }
        let due: Vec<_> = all.iter().filter(|witness| witness.is_due(id, signed, now)).collect();
        // Enough witnesses have to sign the same checkpoint. If too few are free, let the others answer first.
        let is_enough = cosigned + due.len() >= witnesses.needed;
        if !is_enough && all.iter().any(|witness| witness.is_asked(id)) {
            continue;
        }
        for witness in due {
            let request = witness.begin(id);
            let collection = db.collection(&target.name);
            let question = Question { request, collection, id, signed, note: note.clone() };
            requests.spawn(ask(witnesses.clone(), question));
        }
    }
}

/// Asks one witness about one checkpoint, and stores its cosignature.
async fn ask(witnesses: Arc<Witnesses>, question: Question) {
    let Question { request, collection, id, signed, note } = question;
    let witness = &request.witness;
    // The semaphore is never closed.
    let Ok(_permit) = witness.requests.acquire().await else { return };
    // Another request may have failed meanwhile.
    if witness.standing.is_paused(Instant::now()) {
        return;
    }
    let text = note.lock().to_string();
    let exchange = Exchange::begin(&collection, &text, &witness.address.key, witness.last_size(id));
    let answered = match exchange {
        Ok(exchange) => cosignature(&witnesses.sender, &witness.address, exchange).await,
        Err(error) => Err(error),
    };
    let cosigned = answered.and_then(|line| {
        let mut note = note.lock();
        note.put(line)?;
        Ok(note.to_string())
    });
    let name = witness.name();
    let collection_name = collection.name().to_owned();
    let text = match cosigned {
        Ok(text) => text,
        Err(error) => {
            tracing::debug!(name, collection = collection_name, %error, "a witness has not cosigned a checkpoint");
            witness.note_failure(id, &collection_name, signed, &error, Instant::now());
            return;
        }
    };
    let shared = witnesses.clone();
    let stored = blocking("asking a witness", move || {
        store(&collection, &text, &shared.keys, shared.needed)
    })
    .await;
    match stored {
        Ok(_) => witness.note_cosigned(id, signed),
        Err(error) => {
            tracing::warn!(collection = collection_name, %error, "the cosignatures of a checkpoint cannot be stored");
            // The witness is asked again after a pause.
            let detail = format!("the cosignature cannot be stored: {}", error.detail());
            let error = Error::new(Code::Unavailable, detail);
            witness.note_failure(id, &collection_name, signed, &error, Instant::now());
        }
    }
}
