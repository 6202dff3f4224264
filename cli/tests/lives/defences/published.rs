//! Published checkpoints in a real folder, and an auditor who compares the database with them.

use blockdb::proof::VerifierKeys;
use blockdb_storage::{ObjectStorage, PlaceOptions, Published, publish};
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};

use super::{Defence, Refusals, Shown};
use crate::outcome::Outcome;

pub struct Publisher {
    folder: TempDir,
    runtime: Runtime,
}

impl Publisher {
    pub fn new() -> Outcome<Self> {
        Ok(Publisher {
            folder: tempfile::tempdir()?,
            runtime: Builder::new_current_thread().build()?,
        })
    }
}

impl Defence for Publisher {
    fn name(&self) -> &'static str {
        "verify against published checkpoints"
    }

    fn look(&mut self, shown: &Shown<'_>) -> Outcome<Refusals> {
        let db = shown.site.db();
        let keys = VerifierKeys::parse(shown.keys)?;
        let address = self.folder.path().join("audit").display().to_string();
        let options = PlaceOptions::default();
        let place = ObjectStorage::open(&address, &options)?;
        shown.each(|name| {
            let note = db.collection(name).checkpoint()?;
            // A cheater signs, but does not publish.
            if shown.model.is_some() {
                self.runtime.block_on(publish(&place, &note))?;
            }
            let published = Published::list(&address, &options)?;
            let evidence = self.folder.path().join("evidence");
            Ok(published.check(&db, Some(name), Some(&keys), evidence).map(drop))
        })
    }
}
