//! A witness on a simulated disk. The protocol and the store are those of `blockdb witness`, without HTTP.

use std::path::Path;
use std::sync::Arc;

use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::SimClock;
use blockdb::proof::{CheckOptions, Submission, VerifierKeys};
use blockdb::{Witness, WitnessReply, check_with};
use blockdb_audit::witness::{AcceptedLogs, WitnessStore};

use super::{Defence, Refusals, Shown};
use crate::model::key_text;
use crate::outcome::Outcome;

pub struct Cosigner {
    store: Arc<WitnessStore>,
}

impl Cosigner {
    pub fn new(seed: u64) -> Outcome<Self> {
        let host = Host::simulated(Arc::new(SimDisk::new()), SimClock::new(1 << 50), seed);
        let store = WitnessStore::open(&host, Path::new("/witness"), Some("witness.example"))?;
        Ok(Cosigner { store: Arc::new(store) })
    }
}

impl Defence for Cosigner {
    fn name(&self) -> &'static str {
        "the witness"
    }

    fn look(&mut self, shown: &Shown<'_>) -> Outcome<Refusals> {
        let store = self.store.clone();
        let logs = AcceptedLogs::parse(shown.keys)?;
        let key = store.verifiers()[0].clone();
        let keys = VerifierKeys::parse(&format!("{}\n{key}", shown.keys))?;
        let witnesses = [Witness::new(key, move |body| {
            let cosigned = match Submission::read(body, |origin| logs.keys(origin)) {
                Ok(submission) => store.cosign(&submission, &logs)?,
                Err(refusal) => Err(refusal),
            };
            Ok(match cosigned {
                Ok(body) => WitnessReply { status: 200, body },
                Err(refusal) => {
                    WitnessReply { status: refusal.status(), body: refusal.to_string() }
                }
            })
        })?];
        shown.each(|name| {
            let collection = shown.site.db().collection(name);
            let signed = collection.ask_witnesses(&witnesses, 1).and_then(|asked| asked.check(1));
            let entry = shown.model.and_then(|model| model.logs[name].live().last());
            if let (Ok(()), Some(entry)) = (&signed, entry) {
                let options = CheckOptions { witnesses_min: 1, ..CheckOptions::default() };
                check_with(&collection.prove(&key_text(entry.key))?, &keys, options)?;
            }
            Ok(signed)
        })
    }
}
