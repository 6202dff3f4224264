//! An auditor who reads verified records, and keeps a state file. A provable collection is first asked for an answer.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use blockdb::internals::disk::Vfs;
use blockdb::internals::disk::simulated::SimDisk;
use blockdb::{Trust, doc};

use super::{Defence, Refusals, Shown};
use crate::checks;
use crate::model::Fate;
use crate::outcome::{Outcome, require};

#[derive(Default)]
pub struct Auditor {
    disk: SimDisk,
}

impl Defence for Auditor {
    fn name(&self) -> &'static str {
        "the auditor with a state file"
    }

    fn look(&mut self, shown: &Shown<'_>) -> Outcome<Refusals> {
        // Each look is a new process, which knows only the file.
        let vfs: Arc<dyn Vfs> = Arc::new(self.disk.clone());
        let trust = Trust::from_config(&vfs, Some(shown.keys), Some(Path::new("/state")))?;
        let db = shown.site.db().trusting(Arc::new(trust));
        shown.each(|name| {
            let collection = db.collection(name);
            let verified = if collection.describe()?.maps.is_empty() {
                collection.checkpoint_verified().map(drop)
            } else {
                match (collection.find_verified(doc! {}, Default::default()), shown.model) {
                    (Ok(records), Some(model)) => {
                        let found = checks::by_number(records)?;
                        let newest = model.logs[name].newest(u64::MAX);
                        let live = newest.filter(|entry| entry.fate != Fate::Erased);
                        let wanted: BTreeSet<u64> = live.map(|entry| entry.number).collect();
                        require!(found.keys().eq(&wanted), "{name} answers {:?}", found.keys());
                        Ok(())
                    }
                    (answered, _) => answered.map(drop),
                }
            };
            if let (Ok(()), Some(model)) = (&verified, shown.model) {
                let found = checks::by_number(collection.scan_verified(None, None)?)?;
                let is_same = model.logs[name].live().map(|it| &it.number).eq(found.keys());
                require!(is_same, "a verified scan of {name} returns {:?}", found.keys());
            }
            Ok(verified)
        })
    }
}
