//! The newest checkpoint of each collection, for the witnesses.
//!
//! The witnesses also sign a checkpoint again: when the server begins to ask them, and then daily. An older copy of a
//! database has valid signatures, so only a new request shows that a witness has seen a longer log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use blockdb::proof::{Checkpoint, Note};
use blockdb::unstable::system::Mutex;
use blockdb::unstable::{CollectionId, TreeHead};
use blockdb::{Db, Result};
use tokio::time::Instant;

use super::status::WitnessStatus;

/// The age at which a cosignature is requested again. Auditors are warned of one that is twice as old.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
/// The logs whose renewal begins in one tick. Each costs the witness a synced write. 10,000 logs take five minutes.
const RENEWALS_PER_TICK_MAX: usize = 32;

/// A checkpoint that witnesses have to cosign.
#[derive(Debug)]
pub struct CosignTarget {
    /// The name of the collection.
    pub name: String,
    /// Size and root.
    pub tree_head: TreeHead,
    /// The checkpoint, to which each request adds its cosignature; `None` if all witnesses have signed.
    pub signed_note: Option<Arc<Mutex<Note>>>,
    /// When the witnesses have to sign this checkpoint again.
    renewal_due: Instant,
}

/// The checkpoints of all collections.
#[derive(Debug, Default)]
pub struct CosignTargets {
    /// By collection.
    pub by_collection: BTreeMap<CollectionId, CosignTarget>,
    /// The log entry up to which `by_collection` is complete. Every signature is an entry.
    applied_index: Option<u64>,
}

impl CosignTargets {
    /// Adds the checkpoints that were signed since the last call, and those whose renewal is due. This may read files.
    pub fn refresh(&mut self, db: &Db, witnesses: &[Arc<WitnessStatus>], now: Instant) {
        self.add_new_checkpoints(db, witnesses, now);
        self.begin_renewals(db, witnesses, now);
    }

    fn begin_renewals(&mut self, db: &Db, witnesses: &[Arc<WitnessStatus>], now: Instant) {
        let due_targets = self.by_collection.iter_mut().filter(|(_, it)| it.renewal_due <= now);
        for (id, target) in due_targets.take(RENEWALS_PER_TICK_MAX) {
            let name = &target.name;
            let note = read_checkpoint(db, name, target.tree_head)
                .and_then(|note| note.as_ref().map(without_cosignatures).transpose());
            match note {
                Ok(Some(note)) => {
                    witnesses.iter().for_each(|witness| witness.expire_cosignature(*id));
                    target.signed_note = Some(Arc::new(Mutex::new(note)));
                }
                // A newer checkpoint replaces this target.
                Ok(None) => continue,
                Err(error) => {
                    tracing::warn!(name, %error, "the checkpoint cannot be read for the witnesses");
                }
            }
            target.renewal_due = now + RENEWAL_INTERVAL;
        }
    }

    fn add_new_checkpoints(&mut self, db: &Db, witnesses: &[Arc<WitnessStatus>], now: Instant) {
        let database = db.database();
        let applied_index = database.status().applied_index;
        if self.applied_index == Some(applied_index) {
            return;
        }
        self.applied_index = Some(applied_index);
        let live_collections: BTreeMap<_, _> =
            database.collections().into_iter().map(|it| (it.id, it)).collect();
        self.by_collection.retain(|id, _| live_collections.contains_key(id));
        witnesses
            .iter()
            .for_each(|witness| witness.retain_logs(|id| live_collections.contains_key(&id)));
        for (id, view) in &live_collections {
            let Some(head) = view.signed_head else { continue };
            if self.by_collection.get(id).is_some_and(|target| target.tree_head == head) {
                continue;
            }
            let name = &view.descriptor.name;
            match read_checkpoint(db, name, head) {
                Ok(Some(note)) => {
                    let has_signed = |witness: &&Arc<WitnessStatus>| {
                        let key = &witness.address.key;
                        let mut lines = note.signatures().iter();
                        lines.any(|line| line.key_id == key.id() && line.name == key.name())
                    };
                    let signers: Vec<_> = witnesses.iter().filter(has_signed).collect();
                    signers.iter().for_each(|it| it.record_cosignature_stored(*id, head));
                    let target = CosignTarget {
                        name: name.clone(),
                        tree_head: head,
                        signed_note: Some(Arc::new(Mutex::new(note))),
                        // A stored signature can be of any age.
                        renewal_due: if signers.is_empty() { now + RENEWAL_INTERVAL } else { now },
                    };
                    self.by_collection.insert(*id, target);
                }
                // The checkpoint is being signed.
                Ok(None) => self.applied_index = None,
                Err(error) => {
                    tracing::warn!(name, %error, "the checkpoint cannot be read for the witnesses");
                }
            }
        }
    }
}

/// The note with only the signatures of the database. Storing an old cosignature would replace a newer one.
fn without_cosignatures(note: &Note) -> Result<Note> {
    let origin = Checkpoint::parse_text(note.text())?.origin;
    let mut stripped = Note::unsigned(note.text())?;
    let log_signatures = note.signatures().iter().filter(|line| line.name == origin);
    log_signatures.cloned().try_for_each(|line| stripped.push(line))?;
    Ok(stripped)
}

/// Reads the newest checkpoint of a collection. `None` if the checkpoint for `head` is not signed yet.
fn read_checkpoint(db: &Db, name: &str, head: TreeHead) -> Result<Option<Note>> {
    let Some(text) = db.collection(name).last_checkpoint()? else { return Ok(None) };
    let note = Note::parse(&text)?;
    let size = Checkpoint::parse_text(note.text())?.size;
    Ok((size == head.size).then_some(note))
}

#[cfg(test)]
mod tests {
    use blockdb_audit::cosigning::WitnessAddress;

    use super::*;

    const WITNESS: &str = "http://127.0.0.1:1 \
        witness.example/w1+20324abe+BCmsuuFBvMrwsi4alNNNC8c2HlJtC/4SyJeUvJMilm3X";

    #[test]
    fn each_log_is_signed_again_after_a_day_and_only_some_in_one_tick() {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path()).unwrap();
        for number in 0..=RENEWALS_PER_TICK_MAX {
            let collection = db.create_collection(&format!("c{number}"), Default::default());
            collection.unwrap().checkpoint().unwrap();
        }
        let witnesses = [Arc::new(WitnessStatus::new(WitnessAddress::parse(WITNESS).unwrap()))];
        let mut targets = CosignTargets::default();
        // The witness signs all that is due. Returns the number of the logs that were created above among them.
        let mut sign_at = |now| {
            targets.refresh(&db, &witnesses, now);
            let due = targets.by_collection.iter();
            let due = due.filter(|(id, it)| witnesses[0].should_ask_now(**id, it.tree_head, now));
            let signed = due.inspect(|(id, it)| witnesses[0].record_cosigned(**id, it.tree_head));
            signed.filter(|(_, it)| it.name.starts_with('c')).count()
        };

        let started_at = Instant::now();
        assert_eq!(sign_at(started_at), RENEWALS_PER_TICK_MAX + 1);
        assert_eq!(sign_at(started_at + RENEWAL_INTERVAL / 2), 0);
        for day in 1..=2 {
            let now = started_at + RENEWAL_INTERVAL * day;
            let first_tick = sign_at(now);
            assert!(first_tick <= RENEWALS_PER_TICK_MAX);
            assert_eq!(first_tick + sign_at(now), RENEWALS_PER_TICK_MAX + 1);
            assert_eq!(sign_at(now), 0);
        }
    }
}
