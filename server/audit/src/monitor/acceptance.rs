//! `auditor accept`: marks findings in the journal as accepted.

use blockdb::unstable::system::Host;
use blockdb::{Code, Error, Result, Timestamp};

use super::journal::{AuditCommand, Finding, FindingAcceptance, Journal, Severity};
use super::{AuditorFolder, state_store};

/// What [`AuditorFolder::accept_findings`] accepts, and in whose name.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct AcceptOptions {
    /// The numbers of the findings. If there are none, it accepts those of the last verdict.
    pub numbers: Vec<u64>,
    /// A log that does not continue the earlier one of its name, and that a refused file has shown.
    pub new_origin: Option<String>,
    /// The name of the auditor, for the report.
    pub auditor: Option<String>,
    /// The explanation that has satisfied the auditor, for the report.
    pub reason: Option<String>,
}

impl AuditorFolder {
    /// [`AuditorFolder::accept_findings`] for the findings of the last verdict. Returns their sentences.
    pub fn accept(&mut self, new_origin: Option<&str>) -> Result<Vec<String>> {
        let new_origin = new_origin.map(str::to_owned);
        let accepted = self.accept_findings(AcceptOptions { new_origin, ..Default::default() })?;
        Ok(accepted.into_iter().map(|it| it.text).collect())
    }

    /// Accepts findings, so that later verdicts leave them out, and returns them. Damage or a contradiction that still
    /// exists is found again.
    ///
    /// Fails with `precondition_failed` while the database is an older copy, also if that copy has taken writes since.
    pub fn accept_findings(&self, options: AcceptOptions) -> Result<Vec<Finding>> {
        let AcceptOptions { mut numbers, new_origin, auditor, reason } = options;
        if state_store::read_state(&self.path)?.has_rollback() {
            let detail = "the last verdict has found an older copy of the database or a rewritten history, which cannot be accepted; when the operator has brought the newer data back, run `blockdb verify` first";
            return Err(Error::new(Code::PreconditionFailed, detail));
        }
        let now_us = Host::real().clock.wall_us();
        let mut journal = Journal::read(&self.path)?;
        if let Some(number) =
            numbers.iter().find(|number| journal.open().all(|it| it.number != **number))
        {
            let detail = format!("there is no open finding {number}; `blockdb verify` lists them");
            return Err(Error::invalid(detail));
        }
        if numbers.is_empty() {
            numbers = match self.database_address() {
                // Each check of a file has shown them.
                None if journal
                    .checks()
                    .last()
                    .is_some_and(|it| it.command == AuditCommand::Check) =>
                {
                    journal.open().map(|it| it.number).collect()
                }
                _ => journal.reported_numbers(),
            };
        }
        if let Some(origin) = &new_origin {
            self.require_later_log(origin)?;
            let detail = format!("it continues without all that you have verified, as {origin}");
            let finding = Finding::of_replaced_log(origin, Severity::Failure, &detail);
            journal.record(vec![finding], AuditCommand::Check, now_us)?;
            let replaced =
                journal.replaced_logs().filter(|it| it.subject == *origin && it.is_open());
            numbers.extend(replaced.map(|it| it.number));
        }

        let time = Some(Timestamp::from_micros(now_us).to_string());
        journal.accept(numbers.clone(), FindingAcceptance { time, auditor, reason })?;
        Ok(journal.findings().iter().filter(|it| numbers.contains(&it.number)).cloned().collect())
    }

    /// The findings that are not accepted yet, the oldest first.
    pub fn open_findings(&self) -> Result<Vec<Finding>> {
        Ok(Journal::read(&self.path)?.open().cloned().collect())
    }

    fn require_later_log(&self, origin: &str) -> Result<()> {
        let mut keys = self.settings.trusted_keys()?;
        keys.add_rule(&format!("accept {origin}"))?;
        match keys.log_keys_for(origin).is_empty() {
            true => Err(Error::invalid(format!(
                "{origin:?} is not a log of your database; copy it from the message of `blockdb check`"
            ))),
            false => Ok(()),
        }
    }
}
