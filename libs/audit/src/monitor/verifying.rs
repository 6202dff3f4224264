//! `verify` for an auditor with a folder. One round of the monitor judges and remembers what is new. Then [`Db::verify`] hashes all
//! records again, because a round does not read what earlier ones have verified.

use blockdb::proof::{Assessment, LogName, Requirement, Standing};
use blockdb::{Code, Db, Result, VerifyOptions, VerifyReport};

use super::settings::Events;
use super::state::Kind;
use super::{AuditorFolder, Monitor, MonitorOptions, Purpose, memory};

impl AuditorFolder {
    /// Verifies the database of `monitor`, and remembers its state. The keys in `options` are not used. While another monitor has the
    /// folder, its last round counts instead of a new one. Also returns the database.
    pub fn verify(
        &self,
        monitor: MonitorOptions,
        options: &VerifyOptions,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<(VerifyReport, Db)> {
        let mut own = match Monitor::open(monitor.clone(), |_, _| {}) {
            Err(error) if error.code() == Code::Locked => None,
            opened => Some(opened?),
        };
        let mut verdict = Assessment::default();
        if let Some(own) = &mut own {
            own.purpose = Purpose::Verify;
            own.run_once(&options.stop.clone().unwrap_or_default())?;
            verdict = own.assessment();
            // The report lists all removals and ended holds, and not only the new ones.
            verdict.requirements.retain(|it| {
                it.is_required
                    || it.is_warning && !["completeness", "erasures"].contains(&&*it.topic)
            });
        }
        let state = memory::read_state(&self.path)?;
        let mut keys = self.file()?;
        keys.retain_checkpoints(|it| state.is_verified(&it.checkpoint.origin));
        keys.require_witnesses(monitor.witnesses_min)?;
        match own {
            // The round has waited for the witnesses already.
            Some(_) => keys.remove_witnesses(),
            None => state.assess(&mut verdict),
        }

        let has_checkpoints = keys.checkpoints().iter().any(|it| {
            options
                .collection
                .as_deref()
                .is_none_or(|name| LogName::of(&it.checkpoint.origin).collection() == name)
        });
        let options = VerifyOptions { verifier_keys: Some(keys), ..options.clone() };
        let verified =
            monitor.open_database().and_then(|db| Ok((db.verify(&options, progress)?, db)));
        // A server that stops responding must not hide an alarm.
        let (mut report, db) = verified.map_err(|error| match verdict.to_result() {
            Err(alarm) if alarm.code() == Code::IntegrityViolation => alarm.note(error.detail()),
            _ => error,
        })?;

        let mut settings = own
            .as_ref()
            .and_then(|it| it.settings.clone())
            .unwrap_or_else(|| self.settings.clone());
        self.assess_checked(&mut report.assessment)?;
        settings.sift(&mut report.assessment);
        if own.is_some() {
            settings.store(&self.path)?;
        }
        for found in std::mem::take(&mut report.assessment.requirements) {
            let says_the_same = |it: &Requirement| {
                let sentence = found.text.split_once(": ").map_or(&*found.text, |(_, it)| it);
                it.text == found.text
                    || found.topic == "rules"
                        && it.standing == found.standing
                        && it.text.contains(sentence)
            };
            let is_of_round = found.topic == "history"
                && own.is_some()
                && options.against.is_none()
                && (found.standing == Standing::Proven || !has_checkpoints && !found.is_required);
            if !is_of_round && !verdict.requirements.iter().any(says_the_same) {
                verdict.requirements.push(found);
            }
        }
        let has_alarm = state.alarms.iter().any(|it| it.is_open && it.kind != Kind::Absence);
        if has_alarm && !state.has_failures() || settings.reported != Events::default() {
            verdict.limit("next step", Standing::Open, "ask the operator, and if the explanation satisfies you, run `blockdb auditor accept`");
        }
        report.assessment = verdict;
        Ok((report, db))
    }
}
