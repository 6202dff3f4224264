//! The newest checkpoint of each collection, for the witnesses.

use std::collections::BTreeMap;
use std::sync::Arc;

use blockdb::hosting::system::Mutex;
use blockdb::hosting::{CollectionId, TreeHead};
use blockdb::proof::{Checkpoint, Note};
use blockdb::{Db, Result};

use super::status::WitnessStatus;

/// A checkpoint that witnesses have to cosign.
#[derive(Debug)]
pub struct CosignTarget {
    /// The name of the collection.
    pub name: String,
    /// Size and root.
    pub tree_head: TreeHead,
    /// The checkpoint, to which each request adds its cosignature; `None` if all witnesses have signed.
    pub signed_note: Option<Arc<Mutex<Note>>>,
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
    /// Adds the checkpoints that were signed since the last call. This may read files.
    pub fn refresh(&mut self, db: &Db, witnesses: &[Arc<WitnessStatus>]) {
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
                    let signers = witnesses.iter().filter(has_signed);
                    signers.for_each(|witness| witness.record_cosignature_stored(*id, head));
                    let note = Some(Arc::new(Mutex::new(note)));
                    self.by_collection.insert(
                        *id,
                        CosignTarget { name: name.clone(), tree_head: head, signed_note: note },
                    );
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

/// Reads the newest checkpoint of a collection. `None` if the checkpoint for `head` is not signed yet.
fn read_checkpoint(db: &Db, name: &str, head: TreeHead) -> Result<Option<Note>> {
    let Some(text) = db.collection(name).last_checkpoint()? else { return Ok(None) };
    let note = Note::parse(&text)?;
    let size = Checkpoint::parse_text(note.text())?.size;
    Ok(Some(note).filter(|_| size == head.size))
}
