//! An auditor who reads verified records, and keeps a state file. A provable collection is first asked for
//! a completeness proof.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use blockdb::internals::disk::Vfs;
use blockdb::internals::disk::simulated::SimDisk;
use blockdb::{Trust, doc};

use super::{DatabaseView, Defence, Refusals};
use crate::check_result::{CheckResult, ensure};
use crate::checks;
use crate::model::RecordState;

#[derive(Default)]
pub struct Auditor {
    disk: SimDisk,
}

impl Defence for Auditor {
    fn name(&self) -> &'static str {
        "the auditor with a state file"
    }

    fn inspect(&mut self, view: &DatabaseView<'_>) -> CheckResult<Refusals> {
        // Each look is a new process, which knows only the file.
        let vfs: Arc<dyn Vfs> = Arc::new(self.disk.clone());
        let trust = Trust::from_config(&vfs, Some(view.verifier_keys), Some(Path::new("/state")))?;
        let db = view.running_db.db().trusting(Arc::new(trust));
        view.check_each_collection(|name| {
            let collection = db.collection(name);
            // A collection has maps if it is provable. Completeness proofs are made from them.
            let verified = if collection.describe()?.maps.is_empty() {
                collection.checkpoint_verified().map(drop)
            } else {
                match (collection.find_verified(doc! {}, Default::default()), view.model) {
                    (Ok(records), Some(model)) => {
                        let found = checks::records_by_serial_number(records)?;
                        let newest = model.collections[name].newest_revisions(u64::MAX);
                        let live = newest.filter(|entry| entry.state != RecordState::Erased);
                        let expected: BTreeSet<u64> =
                            live.map(|entry| entry.serial_number).collect();
                        ensure!(found.keys().eq(&expected), "{name} answers {:?}", found.keys());
                        Ok(())
                    }
                    (result, _) => result.map(drop),
                }
            };
            if let (Ok(()), Some(model)) = (&verified, view.model) {
                let found =
                    checks::records_by_serial_number(collection.scan_verified(None, None)?)?;
                let is_same = model.collections[name]
                    .live_records()
                    .map(|it| &it.serial_number)
                    .eq(found.keys());
                ensure!(is_same, "a verified scan of {name} returns {:?}", found.keys());
            }
            Ok(verified)
        })
    }
}
