//! Published checkpoints in a real folder, and an auditor who compares the database with them.

use blockdb::proof::VerifierKeys;
use blockdb_storage::{
    ObjectStorage, ObjectStoreOptions, PublishedCheckpoints, publish_signed_checkpoint,
};
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};

use super::{DatabaseView, Defence, Refusals};
use crate::check_result::CheckResult;

pub struct Publisher {
    folder: TempDir,
    runtime: Runtime,
}

impl Publisher {
    pub fn new() -> CheckResult<Self> {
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

    fn inspect(&mut self, view: &DatabaseView<'_>) -> CheckResult<Refusals> {
        let db = view.running_db.db();
        let keys = VerifierKeys::parse(view.verifier_keys)?;
        let address = self.folder.path().join("audit").display().to_string();
        let options = ObjectStoreOptions::default();
        let object_store = ObjectStorage::open(&address, &options)?;
        view.check_each_collection(|name| {
            let note = db.collection(name).checkpoint()?;
            // `model` is `None` for the database of a cheater, who signs but does not publish.
            if view.model.is_some() {
                self.runtime.block_on(publish_signed_checkpoint(&object_store, &note))?;
            }
            let published = PublishedCheckpoints::list(&address, &options)?;
            let evidence_folder = self.folder.path().join("evidence");
            Ok(published.check(&db, Some(name), Some(&keys), evidence_folder).map(drop))
        })
    }
}
