//! [`Db::verify`] decides who checks what. The caller's keys, checkpoints, receipts and answers are always checked in the caller's
//! process, so a server never gets them.

use super::Db;
use crate::api::operation::database::Verify;
use crate::api::operation::{self, Control};
use crate::api::witnessed::WitnessWait;
use crate::database::verify::verdict::Source;
use crate::database::verify::{VerifyOptions, VerifyReport};
use crate::error::{Code, Error, Result};
use crate::host::suspension;
use crate::proof::{Checkpoint, Note, Standing, VerifierKeys};

impl Db {
    /// Re-hashes all data and compares the result with the stored hashes. `progress` is called with the number of leaves verified so
    /// far and the total.
    ///
    /// A server verifies its own files, and the report is its claim. With verifier keys, `against` or `expect`, this process reads
    /// the server's signed logs instead, and checks everything itself. That needs the permissions of
    /// [`Collection::scan_verified`](crate::Collection::scan_verified). Without keys in `options`, those of this handle are used for
    /// `against` and `expect`, and also if their file has checkpoints.
    pub fn verify(
        &self,
        options: &VerifyOptions,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<VerifyReport> {
        let (mut options, own) = (options.clone(), self.trust.keys());
        if !own.is_empty() && (options.has_evidence() || !own.checkpoints().is_empty()) {
            options.verifier_keys.get_or_insert_with(|| own.clone());
        }
        if let Some(report) = self.engine.verify_as_client(self, &options, progress) {
            return report;
        }
        let mut report = self.perform_verify(&options, progress)?;
        if let Some(keys) = &options.verifier_keys {
            let live = report.collections.iter().filter(|it| it.status == "live");
            let names: Vec<String> = live.map(|it| it.name.clone()).collect();
            let signed = |name: &str| {
                let note = self.collection(name).last_checkpoint()?.ok_or_else(|| {
                    let detail =
                        format!("{name:?} has no signed checkpoint, so no witness has seen it");
                    Error::new(Code::Unverified, detail)
                })?;
                // The run has verified the checkpoints of the folder, and the witnesses must have signed the same leaves.
                Checkpoint::parse_text(Note::parse(&note)?.text())
            };
            let logs = names.iter().map(|name| (&**name, signed(name)));
            suspension::blocking(|| {
                self.assess_witnesses(keys, logs, Source::Folder, &mut report)
            })?;
        }
        Ok(report)
    }

    /// Lets the process that has the files verify them.
    pub(in crate::api) fn perform_verify(
        &self,
        options: &VerifyOptions,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<VerifyReport> {
        let (stop, threads) = (options.stop.clone().unwrap_or_default(), options.threads);
        operation::perform(
            &*self.engine,
            &Verify::of(options),
            &Control { progress, stop, threads },
        )
    }

    /// Adds whether the witnesses that `keys` require have signed the checkpoints of the users' collections among `logs`.
    pub(in crate::api) fn assess_witnesses<'a>(
        &self,
        keys: &VerifierKeys,
        logs: impl Iterator<Item = (&'a str, Result<Checkpoint>)>,
        source: Source,
        report: &mut VerifyReport,
    ) -> Result<()> {
        if keys.witness_count() == 0 || !report.is_clean() {
            return Ok(());
        }
        let (verdict, required) = (&mut report.assessment, keys.witnesses_min());
        if required == 0 {
            let text = "the witnesses in the verifier keys are not required, so they may not have signed, and this can be a second \
                        history; add --witnesses 1, or the line `witnesses 1` to the keys";
            verdict.mention("witnesses", Standing::Open, text);
            return Ok(());
        }
        let wait = WitnessWait::begin(source == Source::Logs);
        let mut logs = logs.filter(|(name, _)| !name.starts_with('_'));
        let (standing, text) = match logs
            .try_for_each(|(name, signed)| wait.require(&self.collection(name), keys, &signed?))
        {
            Ok(()) => (
                Standing::Proven,
                format!("the required witnesses ({required}) have signed the logs"),
            ),
            Err(error) if error.code() == Code::Unverified => {
                (Standing::Open, error.detail().to_owned())
            }
            Err(error) if error.code() == Code::IntegrityViolation => {
                (Standing::Failed, error.detail().to_owned())
            }
            Err(error) => return Err(error),
        };
        verdict.require("witnesses", standing, text);
        Ok(())
    }
}
