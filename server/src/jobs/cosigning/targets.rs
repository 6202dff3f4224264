//! The newest checkpoint of each collection, for the witnesses.

use std::collections::BTreeMap;
use std::sync::Arc;

use blockdb::hosting::system::Mutex;
use blockdb::hosting::{CollectionId, Signed};
use blockdb::proof::{Checkpoint, Note};
use blockdb::{Db, Result};

use super::findings::Asked;

/// A checkpoint that witnesses have to cosign.
#[derive(Debug)]
pub struct Target {
    /// The name of the collection.
    pub name: String,
    /// Size and root.
    pub signed: Signed,
    /// The checkpoint, to which each request adds its cosignature; `None` if all witnesses have signed.
    pub note: Option<Arc<Mutex<Note>>>,
}

/// The checkpoints of all collections.
#[derive(Debug, Default)]
pub struct Targets {
    /// By collection.
    pub all: BTreeMap<CollectionId, Target>,
    /// The log entry up to which `all` is complete. Every signature is an entry.
    applied: Option<u64>,
}

impl Targets {
    /// Adds the checkpoints that were signed since the last call. This may read files.
    pub fn refresh(&mut self, db: &Db, witnesses: &[Arc<Asked>]) {
        let database = db.database();
        let applied = database.status().applied;
        if self.applied == Some(applied) {
            return;
        }
        self.applied = Some(applied);
        let live: BTreeMap<_, _> =
            database.collections().into_iter().map(|it| (it.id, it)).collect();
        self.all.retain(|id, _| live.contains_key(id));
        witnesses.iter().for_each(|witness| witness.retain(|id| live.contains_key(&id)));
        for (id, view) in &live {
            let Some(signed) = view.signed else { continue };
            if self.all.get(id).is_some_and(|target| target.signed == signed) {
                continue;
            }
            let name = &view.descriptor.name;
            match checkpoint(db, name, signed) {
                Ok(Some(note)) => {
                    let has_signed = |witness: &&Arc<Asked>| {
                        let key = &witness.address.key;
                        let mut lines = note.signatures().iter();
                        lines.any(|line| line.key_id == key.id() && line.name == key.name())
                    };
                    let signers = witnesses.iter().filter(has_signed);
                    signers.for_each(|witness| witness.note_stored(*id, signed));
                    let note = Some(Arc::new(Mutex::new(note)));
                    self.all.insert(*id, Target { name: name.clone(), signed, note });
                }
                // The checkpoint is being signed.
                Ok(None) => self.applied = None,
                Err(error) => {
                    tracing::warn!(name, %error, "the checkpoint cannot be read for the witnesses");
                }
            }
        }
    }
}

/// Reads the newest checkpoint of a collection. `None` if the checkpoint for `head` is not signed yet.
fn checkpoint(db: &Db, name: &str, signed: Signed) -> Result<Option<Note>> {
    let Some(text) = db.collection(name).last_checkpoint()? else { return Ok(None) };
    let note = Note::parse(&text)?;
    let size = Checkpoint::parse_text(note.text())?.size;
    Ok(Some(note).filter(|_| size == signed.size))
}
