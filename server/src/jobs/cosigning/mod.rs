//! Asks witnesses to cosign the checkpoints of the server's database (C2SP tlog-witness).
//!
//! ```text
//!   snapshot ─▶ targets: new checkpoints ─▶ a task for each witness ─▶ cosignature ─▶ the database
//!                                                   │
//!                                                   └─▶ status ─▶ alert, metrics, refusals for auditors
//! ```
//!
//! Nothing waits for a witness, and no witness waits for another one. One that does not respond is asked again after a
//! pause. Only the leader of a cluster asks.

pub mod settings;
mod status;
mod targets;

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use blockdb::api::witness::{CosignExchange, store_cosignatures};
use blockdb::proof::{Note, VerifierKey};
use blockdb::unstable::system::Mutex;
use blockdb::unstable::{CollectionId, TreeHead};
use blockdb::{Code, Collection, Db, Error, Result};
use blockdb_audit::cosigning::request_cosignature;
use blockdb_storage::https::PostClient;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::attestation::AttestationJobs;
use super::driver::AttestationJob;
use crate::config::{Config, WitnessSettings};
use crate::context::duration_from_ms;
use crate::tasks::{run_blocking, spawn_blocking};
use status::CosignGuard;
pub use status::WitnessStatus;
use targets::CosignTargets;

/// The witnesses of a running server.
pub type WitnessList = ArcSwap<Vec<Arc<WitnessStatus>>>;

/// The witnesses, and how to reach them.
#[derive(Debug)]
struct WitnessSet {
    members: Vec<Arc<WitnessStatus>>,
    keys: Vec<VerifierKey>,
    /// How many of them must sign.
    quorum: usize,
    http_client: PostClient,
}

impl WitnessSet {
    fn new(settings: &WitnessSettings) -> Result<Self> {
        let (addresses, quorum) = settings::parse_witness_settings(settings)?;
        let keys = addresses.iter().map(|address| address.key.clone()).collect();
        let members =
            addresses.into_iter().map(|address| Arc::new(WitnessStatus::new(address))).collect();
        Ok(WitnessSet {
            members,
            keys,
            quorum,
            http_client: PostClient::new(duration_from_ms(settings.timeout_ms))?,
        })
    }
}

/// Asks the configured witnesses about each new checkpoint.
#[derive(Debug)]
pub struct CosigningJob {
    witnesses: Arc<WitnessSet>,
    targets: CosignTargets,
    /// Dropping it ends all requests.
    requests: JoinSet<()>,
}

impl AttestationJob for CosigningJob {
    type Settings = WitnessSettings;

    fn settings(config: &Config) -> &WitnessSettings {
        &config.witness
    }

    fn start(jobs: &AttestationJobs, settings: &WitnessSettings) -> Option<Self> {
        let witnesses = WitnessSet::new(settings);
        let witnesses =
            witnesses.inspect_err(|error| tracing::error!(%error, "no witness is asked")).ok();
        let members = witnesses.as_ref().map(|witnesses| witnesses.members.clone());
        jobs.witnesses.store(Arc::new(members.unwrap_or_default()));
        report_refusals(&[], &jobs.db);
        let witnesses = Arc::new(witnesses.filter(|witnesses| !witnesses.members.is_empty())?);
        Some(CosigningJob {
            witnesses,
            targets: CosignTargets::default(),
            requests: JoinSet::new(),
        })
    }

    fn begin_tick(&mut self, _: &AttestationJobs) -> bool {
        // Remove the requests that have ended.
        while self.requests.try_join_next().is_some() {}
        true
    }

    async fn tick_as_leader(&mut self, jobs: &AttestationJobs) {
        let CosigningJob { witnesses, targets, requests } = self;
        *targets = refresh_targets(witnesses, &jobs.db, std::mem::take(targets)).await;
        spawn_requests(witnesses, &jobs.db, targets, requests);
        report_refusals(&witnesses.members, &jobs.db);
    }

    fn tick_as_follower(&mut self, jobs: &AttestationJobs) {
        report_refusals(&[], &jobs.db);
        self.witnesses.members.iter().for_each(|witness| witness.retain_logs(|_| false));
        self.targets = CosignTargets::default();
    }
}

/// Passes the refusals to the database, which returns them with the last cosigned checkpoint of a collection.
fn report_refusals(witnesses: &[Arc<WitnessStatus>], db: &Db) {
    let mut by_collection: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (id, refusal) in witnesses.iter().flat_map(|witness| witness.refusals()) {
        by_collection.entry(id).or_default().push(refusal);
    }
    db.database().prover().set_witness_refusals(by_collection);
}

async fn refresh_targets(
    witnesses: &Arc<WitnessSet>,
    db: &Db,
    mut targets: CosignTargets,
) -> CosignTargets {
    let db = db.clone();
    let witnesses = witnesses.clone();
    let now = Instant::now();
    let task = spawn_blocking(move || {
        targets.refresh(&db, &witnesses.members, now);
        targets
    });
    // After a panic, which is logged, everything is read again.
    task.await.unwrap_or_default()
}

/// A checkpoint for one witness.
struct CosignRequest {
    /// Marks the request to this witness as running until it is dropped.
    guard: CosignGuard,
    /// Gives the consistency proof, and stores the cosigned checkpoint.
    collection: Collection,
    /// The id of the collection, under which the result is recorded for the witness.
    id: CollectionId,
    /// The size and the root that the witness has to cosign.
    tree_head: TreeHead,
    /// The checkpoint with its signatures so far. The tasks of all witnesses share it, and each
    /// adds its own. The lock is never held across an `await`.
    note: Arc<Mutex<Note>>,
}

/// Begins to ask the witnesses that have not cosigned the newest checkpoint of a collection.
fn spawn_requests(
    witnesses: &Arc<WitnessSet>,
    db: &Db,
    targets: &mut CosignTargets,
    requests: &mut JoinSet<()>,
) {
    let members = &witnesses.members;
    let now = Instant::now();
    for (id, target) in &mut targets.by_collection {
        let id = *id;
        let head = target.tree_head;
        let Some(note) = &target.signed_note else { continue };
        let cosigned = members.iter().filter(|witness| witness.has_cosigned(id, head)).count();
        if cosigned == members.len() {
            target.signed_note = None;
            continue;
        }
        let due_witnesses: Vec<_> =
            members.iter().filter(|witness| witness.should_ask_now(id, head, now)).collect();
        // Enough witnesses have to sign the same checkpoint. If too few are free, let the others answer first.
        let can_reach_quorum = cosigned + due_witnesses.len() >= witnesses.quorum;
        if !can_reach_quorum && members.iter().any(|witness| witness.is_in_flight(id)) {
            continue;
        }
        for witness in due_witnesses {
            let guard = witness.begin_request(id);
            let collection = db.collection(&target.name);
            let cosign_request =
                CosignRequest { guard, collection, id, tree_head: head, note: note.clone() };
            requests.spawn(cosign_with_witness(witnesses.clone(), cosign_request));
        }
    }
}

/// Asks one witness about one checkpoint, and stores its cosignature.
async fn cosign_with_witness(witnesses: Arc<WitnessSet>, cosign_request: CosignRequest) {
    let CosignRequest { guard, collection, id, tree_head: head, note } = cosign_request;
    let witness = &guard.witness;
    // The semaphore is never closed.
    let Ok(_permit) = witness.permits.acquire().await else { return };
    // Another request may have failed meanwhile.
    if witness.status.is_backing_off(Instant::now()) {
        return;
    }
    let text = note.lock().to_string();
    let exchange = CosignExchange::begin(
        &collection,
        &text,
        &witness.address.key,
        witness.last_cosigned_size(id),
    );
    let response = match exchange {
        Ok(exchange) => {
            request_cosignature(&witnesses.http_client, &witness.address, exchange).await
        }
        Err(error) => Err(error),
    };
    let cosigned = response.and_then(|line| {
        let mut note = note.lock();
        note.add_or_replace_signature(line)?;
        Ok(note.to_string())
    });
    let name = witness.name();
    let collection_name = collection.name().to_owned();
    let text = match cosigned {
        Ok(text) => text,
        Err(error) => {
            tracing::debug!(name, collection = collection_name, %error, "a witness has not cosigned a checkpoint");
            witness.record_failure(id, &collection_name, head, &error, Instant::now());
            return;
        }
    };
    let task_witnesses = witnesses.clone();
    let stored = run_blocking("asking a witness", move || {
        store_cosignatures(&collection, &text, &task_witnesses.keys, task_witnesses.quorum)
    })
    .await;
    match stored {
        Ok(_) => witness.record_cosigned(id, head),
        Err(error) => {
            tracing::warn!(collection = collection_name, %error, "the cosignatures of a checkpoint cannot be stored");
            // The witness is asked again after a pause.
            let detail = format!("the cosignature cannot be stored: {}", error.detail());
            let error = Error::new(Code::Unavailable, detail);
            witness.record_failure(id, &collection_name, head, &error, Instant::now());
        }
    }
}
