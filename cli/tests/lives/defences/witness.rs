//! A witness on a simulated disk. The protocol and the store are those of `blockdb witness`, without HTTP.

use std::path::Path;
use std::sync::Arc;

use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::SimClock;
use blockdb::proof::{CheckOptions, Submission, VerifierKeys};
use blockdb::{Witness, WitnessReply, check_with};
use blockdb_audit::witness::{AcceptedLogs, WitnessStore};

use super::{DatabaseView, Defence, Refusals};
use crate::check_result::CheckResult;
use crate::model::key_text;

pub struct WitnessDefence {
    store: Arc<WitnessStore>,
}

impl WitnessDefence {
    pub fn new(seed: u64) -> CheckResult<Self> {
        let host = Host::simulated(Arc::new(SimDisk::new()), SimClock::new(1 << 50), seed);
        let store = WitnessStore::open(&host, Path::new("/witness"), Some("witness.example"))?;
        Ok(WitnessDefence { store: Arc::new(store) })
    }
}

impl Defence for WitnessDefence {
    fn name(&self) -> &'static str {
        "the witness"
    }

    fn inspect(&mut self, view: &DatabaseView<'_>) -> CheckResult<Refusals> {
        let store = self.store.clone();
        let logs = AcceptedLogs::parse(view.verifier_keys)?;
        let key = store.verifier_keys()[0].clone();
        let keys = VerifierKeys::parse(&format!("{}\n{key}", view.verifier_keys))?;
        let witnesses = [Witness::new(key, move |body| {
            let cosign_result = match Submission::read(body, |origin| logs.keys_for_origin(origin))
            {
                Ok(submission) => store.cosign(&submission, &logs)?,
                Err(refusal) => Err(refusal),
            };
            Ok(match cosign_result {
                Ok(body) => WitnessReply { status: 200, body },
                Err(refusal) => {
                    WitnessReply { status: refusal.status(), body: refusal.to_string() }
                }
            })
        })?];
        view.check_each_collection(|name| {
            let collection = view.running_db.db().collection(name);
            let signing_result =
                collection.ask_witnesses(&witnesses, 1).and_then(|outcome| outcome.check(1));
            let entry = view.model.and_then(|model| model.collections[name].live_records().last());
            if let (Ok(()), Some(entry)) = (&signing_result, entry) {
                let options = CheckOptions { witnesses_min: 1, ..CheckOptions::default() };
                check_with(&collection.prove(&key_text(entry.key))?, &keys, options)?;
            }
            Ok(signing_result)
        })
    }
}
