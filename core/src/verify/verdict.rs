//! Adds up the findings of a verification to its [`Assessment`]. The option `against` has the checkpoints that the
//! caller has kept, and `expect` a receipt or a completeness proof.

use crate::error::{Reason, Result};
use crate::proof::CheckStatus::{Claimed, Failed, Open, Proven};
use crate::proof::answer::is_answer;
use crate::proof::{Assessment, RemovalKind, Requirement};
use crate::verify::evidence::{
    EXPECT_OPTION_NAME, TOPIC_OTHER_DATABASE_CHECKPOINTS, TOPIC_SET_ASIDE_CHECKPOINT,
};
use crate::verify::{Fault, VerifyOptions, VerifyReport};

/// The source of a report.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReportSource {
    /// This process has read the files.
    LocalFiles,
    /// This process has read the logs that a server has sent.
    ServerLogs,
    /// A server has read its files, and has sent the report.
    Server,
}

impl VerifyReport {
    /// Sets `assessment` from the other fields. It keeps the warnings that the run has added.
    pub(crate) fn set_assessment(
        &mut self,
        options: &VerifyOptions,
        source: ReportSource,
    ) -> Result<()> {
        let mut verdict = Assessment::default();
        let status = if source == ReportSource::Server { Claimed } else { Proven };
        let mut failed_topics: Vec<&str> = Vec::new();
        for fault in &self.faults {
            let topic = fault_topic(fault, options);
            if !failed_topics.contains(&topic) {
                failed_topics.push(topic);
                verdict.add_requirement(topic, Failed, fault.what.as_str());
            }
        }
        if let Some(interruption) = &self.interrupted {
            verdict.add_requirement(
                "records",
                Open,
                format!("the run was interrupted in {:?}", interruption.collection),
            );
        }
        if let Some(it) = &self.not_compared {
            verdict.add_requirement(
                "history",
                Open,
                format!("not compared: {}: {}", it.collection, it.what),
            );
        }
        // A contradiction can hide others, so nothing is called proven next to it.
        if verdict.requirements.is_empty() {
            self.add_proven_findings(&mut verdict, options, source)?;
        }
        let removals = || self.collections.iter().flat_map(|it| &it.removals.0);
        let count = |kind| {
            removals()
                .filter(|it| it.kind == kind)
                .fold(0_u64, |sum, it| sum.saturating_add(it.records))
        };
        if removals().next().is_some() {
            let [erased, expired, purged] =
                [RemovalKind::Erased, RemovalKind::Expired, RemovalKind::Purged].map(count);
            let text = format!(
                "records without a document: {erased} erased, {expired} expired, {purged} purged"
            );
            verdict.add_note("erasures", status, text);
        }
        // A server must not add sentences to the verdict of its client.
        let earlier_requirements = std::mem::take(&mut self.assessment.requirements);
        let is_finding =
            |it: &Requirement| it.is_warning || ["retention", "restores"].contains(&&*it.topic);
        for warning in earlier_requirements
            .into_iter()
            .filter(|it| is_finding(it) && source != ReportSource::Server)
        {
            if !verdict.requirements.contains(&warning) {
                verdict.requirements.push(warning);
            }
        }
        self.assessment = verdict;
        Ok(())
    }

    /// Adds what a complete run without faults has shown.
    fn add_proven_findings(
        &self,
        verdict: &mut Assessment,
        options: &VerifyOptions,
        source: ReportSource,
    ) -> Result<()> {
        match source {
            ReportSource::LocalFiles => {
                verdict.add_requirement("files", Proven, "the files have the stored hashes")
            }
            ReportSource::ServerLogs => verdict.add_requirement(
                "records",
                Proven,
                "the records that the server has sent are genuine and unchanged",
            ),
            ReportSource::Server => {
                let text = "the server says that its files have no fault; give a verifier key to check its logs in this process";
                verdict.add_warning("files", Claimed, text);
                verdict.requirements.iter_mut().for_each(|it| it.is_required = true);
            }
        }
        if !options.has_caller_evidence() {
            return Ok(());
        }
        if options.verifier_keys.is_none() {
            verdict.add_note(
                "signature",
                Open,
                "no verifier key was given, so the keys of the database were trusted",
            );
        } else if self.collections.iter().any(|it| it.signed_size.is_some())
            && self.assessment.warnings().all(|it| it.topic != "signature" || !it.is_required)
        {
            verdict.add_requirement("signature", Proven, "the verifier keys have signed the data");
        }
        let evidence_claims = options.claims()?;
        match evidence_claims.iter().filter(|it| it.argument != EXPECT_OPTION_NAME).count() {
            0 if evidence_claims.is_empty() => verdict.add_warning(
                "history",
                Open,
                "nothing is remembered of earlier runs, so an older copy of the database would pass too; `blockdb auditor init` makes a folder that remembers",
            ),
            0 => {}
            _ if self.assessment.requirements.iter().any(|it| it.topic == TOPIC_SET_ASIDE_CHECKPOINT) => {}
            _ if self.assessment.requirements.iter().any(|it| it.topic == TOPIC_OTHER_DATABASE_CHECKPOINTS) => verdict
                .add_requirement(
                    "history",
                    Proven,
                    "the logs agree with the kept checkpoints of this database",
                ),
            1 => verdict.add_requirement("history", Proven, "the log agrees with the kept checkpoint"),
            count => verdict.add_requirement(
                "history",
                Proven,
                format!("the logs agree with the {count} kept checkpoints"),
            ),
        }
        match options.expect.as_deref().map(is_answer) {
            Some(true) => verdict.add_requirement(
                "completeness",
                Proven,
                "the log gives the same result, and its statement was audited",
            ),
            Some(false) => verdict.add_requirement("receipt", Proven, "its record is in the log"),
            None => {}
        }
        Ok(())
    }

    /// Adds the warnings of the signed checkpoint of a log. A run over all collections names the drops itself, and
    /// kept checkpoints expose them.
    pub(crate) fn assess_checkpoint(&mut self, options: &VerifyOptions, note: &str) {
        let Some(keys) = &options.verifier_keys else { return };
        self.assessment.warn_if_signers_revoked(keys, note);
        if options.collection.is_some() && options.against.is_none() {
            self.assessment.warn_if_log_may_replace_earlier(keys, note);
        }
    }

    /// The report as a server sends it to a client that checks nothing itself. Everything that the server has proven
    /// is its claim.
    #[doc(hidden)]
    pub fn into_claim(mut self) -> Self {
        let proven = self.assessment.requirements.iter_mut().filter(|it| it.standing == Proven);
        proven.for_each(|it| it.standing = Claimed);
        self
    }
}

fn fault_topic(fault: &Fault, options: &VerifyOptions) -> &'static str {
    match options.expect.as_deref().filter(|_| fault.file.as_os_str() == EXPECT_OPTION_NAME) {
        _ if fault.reason == Some(Reason::InvalidSignature) => "signature",
        Some(bytes) if is_answer(bytes) => "completeness",
        Some(_) => "receipt",
        // This is a fault that contradicts the caller's keys, checkpoints, receipt or completeness proof.
        None if fault.is_of_argument() => "history",
        None => "records",
    }
}
