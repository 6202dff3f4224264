//! Assesses receipts and completeness proofs (*answers*). They are verified without the reader's requirements
//! first, so that an invalid file is an error, and a valid one has an [`Assessment`] of what is still open.

use super::{Assessment, CheckStatus, FUTURE_US_MAX, PresentedCheckpoint, Reader};
use crate::document::Timestamp;
use crate::error::Result;
use crate::proof::answer::{
    AnswerDecoder, AnswerOptions, AnswerVerdict, check_answer, verify_erasure_line,
};
use crate::proof::period::PeriodVerdict;
use crate::proof::{
    CheckOptions, Checkpoint, LogName, Note, Receipt, Replacement, TlogProof, Verdict, check,
};
use crate::text::check_not_file_name;

/// A server warns of an authority whose clock differs more from its own.
const TIMESTAMP_EARLY_US_MAX: i64 = 10 * 60_000_000;
/// A server requests a time stamp each hour by default. This leaves room for an outage.
const TIMESTAMP_LATE_US_MAX: i64 = 2 * 86_400_000_000;
/// A restore numbers its logs by the clock in milliseconds, while a drop adds one. So a lower number is from drops alone.
const RESTORED_LOG_NUMBER_MIN: u64 = 1_000_000_000;

impl<'a> CheckOptions<'a> {
    /// The options that concern only the record, without those that [`Reader::assess_log`] checks.
    pub fn of_record(self) -> CheckOptions<'a> {
        CheckOptions { since: None, origin: None, witnesses_min: 0, ..self }
    }
}

impl Reader<'_> {
    /// Checks a receipt. Errors are those of [`check()`] for an invalid one. Only the assessment says whether it is
    /// proven.
    pub fn check_receipt(
        &self,
        bytes: &[u8],
        options: CheckOptions<'_>,
    ) -> Result<(Verdict, Assessment)> {
        check_not_file_name(
            "the checkpoint you hold",
            options.since.unwrap_or_default().as_bytes(),
        )?;
        let verdict = check(bytes, &self.keys.without_requirements(), options.of_record())?;
        let Verdict { size, root, ref origin, ref witnesses, .. } = verdict;
        let checkpoint = &Checkpoint { origin: origin.clone(), size, root, extensions: Vec::new() };
        let receipt = Receipt::read(bytes)?;
        let proof = receipt.since.as_ref();
        let replaces = verdict.replaces.as_ref();
        let presented = PresentedCheckpoint { checkpoint, witnesses, proof, replaces };
        let (mut assessment, since) = self.assess_log(presented, witnesses.len(), options)?;
        let note = TlogProof::parse(&receipt.proof)?.checkpoint;
        // This warns if only revoked keys have signed the checkpoint.
        assessment.warn_if_signers_revoked(self.keys, &note);
        match verify_erasure_line(&note, checkpoint, verdict.leaf.seq)? {
            Some(erasure_description) => {
                let time = Timestamp::from_micros(verdict.leaf.time_us);
                assessment.add_requirement(
                    "records",
                    CheckStatus::Proven,
                    format!("the record was stored at {time}"),
                );
                assessment.add_note("erasures", CheckStatus::Proven, erasure_description);
            }
            None => assessment.add_proven_records(std::slice::from_ref(&verdict)),
        }
        assessment.incomplete();
        assessment.add_clock_caveat();
        Ok((Verdict { since, ..verdict }, assessment))
    }

    /// Checks an answer, as [`Reader::check_receipt`] does.
    pub fn check_answer(
        &self,
        bytes: &[u8],
        options: AnswerOptions<'_>,
    ) -> Result<(AnswerVerdict, Assessment)> {
        let proof_options = AnswerOptions { log: options.log.of_record(), ..options };
        let verdict = check_answer(bytes, &self.keys.without_requirements(), proof_options)?;
        let AnswerVerdict { checkpoint, witnesses, replaces, .. } = &verdict;
        let head = AnswerDecoder(bytes).read_header()?;
        let presented = PresentedCheckpoint {
            checkpoint,
            witnesses,
            proof: head.since.as_ref(),
            replaces: replaces.as_ref(),
        };
        let (mut assessment, since) = self.assess_log(presented, witnesses.len(), options.log)?;
        assessment.warn_if_signers_revoked(self.keys, &head.checkpoint);
        let readable_record_count =
            verdict.records.iter().filter(|found| found.content.is_ok()).count();
        assessment.add_genuine_records(readable_record_count);
        self.assess_result(&mut assessment, &verdict, Some(options))?;
        assessment.add_clock_caveat();
        Ok((AnswerVerdict { since, ..verdict }, assessment))
    }

    /// Adds up to where a valid answer is complete, and who vouches for that. `requested` is `None` if the reader has
    /// not required an answer.
    pub fn assess_result(
        &self,
        assessment: &mut Assessment,
        verdict: &AnswerVerdict,
        requested: Option<AnswerOptions<'_>>,
    ) -> Result<()> {
        let claim = &verdict.claim;
        let options = requested.unwrap_or_default();
        // State the time or position up to which the result is complete.
        let time = Timestamp::from_micros(claim.time_us);
        let complete_until = claim.complete_until_us().map_or(time, Timestamp::from_micros);
        let end_text = match (claim.earlier_position(), claim.as_of_us.map(Timestamp::from_micros))
        {
            (None, _) => complete_until.to_string(),
            (Some(seq), Some(date)) => format!("{date} (seq {seq})"),
            (Some(seq), None) => format!("seq {seq}"),
        };
        if claim.earlier_position().is_some_and(|seq| options.as_of_seq != Some(seq)) {
            let text = format!(
                "the file shows an earlier state, that of {end_text}, so it lacks matching records that were stored between then and {time}"
            );
            assessment.add_warning("completeness", CheckStatus::Open, text);
        }
        let until_us = claim.complete_until_us().filter(|_| claim.earlier_position().is_none());
        if self.assess_time(assessment, until_us) {
            let text =
                format!("the operator has signed that the result is complete up to {end_text}");
            assessment.add_requirement("completeness", CheckStatus::Proven, text);
        }
        // Compare this end with the reader's checkpoint.
        if let Some(note) =
            self.trusted_checkpoint_note(&verdict.checkpoint.origin, options.log.since)
        {
            let held_size = Checkpoint::parse_text(Note::parse(note)?.text())?.size;
            // A result stays true for its own time. The newest revision of a key, and a named checkpoint, ask for the
            // present.
            let is_pinned = self.keys.lists_as_earlier_state(&verdict.checkpoint)
                || self.keys.checkpoints().iter().any(|it| it.checkpoint == verdict.checkpoint);
            let allows_older = (self.memory.is_some()
                || is_pinned && verdict.checkpoint.size < held_size)
                && options.log.since.or(options.log.key).is_none()
                && claim.earlier_position().is_none();
            match (
                claim.require_for(held_size, options.as_of_seq),
                requested.filter(|_| !allows_older),
            ) {
                (Ok(()), _) => {}
                (Err(_), None) => {
                    let text = format!(
                        "the result is of {time}, and your checkpoint is newer, so later records can be missing"
                    );
                    assessment.add_warning("time", CheckStatus::Open, text);
                }
                (Err(stale_error), Some(_)) => {
                    assessment.add_requirement("time", CheckStatus::Open, stale_error.detail())
                }
            }
        }

        // Add the audit, and the caveats about earlier logs and erased records.
        match &verdict.auditor {
            Some(name) => {
                let text = format!("{name} has audited the index behind this result");
                assessment.add_requirement("audit", CheckStatus::Proven, text);
            }
            None => {
                let text = "completeness is the operator's signed word until `verify --expect` or `monitor --copy` audits it";
                assessment.add_note("audit", CheckStatus::Claimed, text);
            }
        }
        if let Some(replacement) = &verdict.replaces {
            let log = LogName::of(&verdict.checkpoint.origin);
            let cause = replacement.description_for_reader();
            if !matches!(replacement, Replacement::Created { .. }) {
                // The warning takes the place of the note about the restore.
                assessment.requirements.retain(|it| it.text != cause);
                let text = format!("{cause}, so matching records can be lost");
                assessment.add_warning("completeness", CheckStatus::Open, text);
            } else if !self.keys.accepts_as_separate_histories(LogName { number: 1, ..log }, log) {
                let text = format!("further records can be in an earlier log, because {cause}");
                assessment.add_warning("completeness", CheckStatus::Open, text);
            }
        }
        claim.assess(assessment);
        // Only a map of plain keys shows each erased record. Any other result can lack a match that was erased on
        // request.
        let shows_erased =
            claim.definition.is_key_map() && verdict.records.iter().any(|it| it.leaf.key.is_some());
        let expired_count = claim.facts.expired.map_or(0, |(records, _)| records);
        if verdict.records.iter().any(|it| it.content.is_err()) {
            let text = "the result lacks the content of matching records, because they were erased";
            assessment.add_warning("erasures", CheckStatus::Open, text);
        } else if claim.erased > expired_count && !shows_erased {
            let text = "an erased record can have matched, and is then missing in this result";
            assessment.add_warning("erasures", CheckStatus::Open, text);
        }
        verdict.expected.iter().for_each(|outcome| outcome.assess(assessment));
        Ok(())
    }

    /// Adds up to where the valid proof of a period is complete, as [`Reader::assess_result`] does.
    pub fn assess_period(
        &self,
        assessment: &mut Assessment,
        verdict: &PeriodVerdict,
        is_requested: bool,
    ) {
        let period = &verdict.period;
        // A follower can store a commit at any later time.
        let until_us =
            (period.uses_source_times() || period.coverage.is_none()).then_some(period.time_us);
        if self.assess_time(assessment, until_us) {
            period.assess(assessment);
        }
        if let Some((began_us, replacement)) = period.began_us.zip(verdict.replaces.as_ref()) {
            let log = LogName::of(&verdict.checkpoint.origin);
            assessment.assess_period_before_log(log, replacement, Timestamp::from_micros(began_us));
        }
        if let Some(time) = period.cut_us.map(Timestamp::from_micros) {
            let text = format!(
                "the collection was restored or recovered at {time}, so records of the period can be lost"
            );
            assessment.add_warning("completeness", CheckStatus::Open, text);
        }
        let held_size =
            self.keys.kept_checkpoint_for(&verdict.checkpoint.origin).map(|it| it.checkpoint.size);
        // A period is closed if the log continues after it, so that no record can be added to it.
        let is_open_ended = !period.is_closed && period.question.as_of_seq.is_none();
        if is_open_ended
            && !period.is_unfinished()
            && held_size.is_some_and(|held_size| period.seqs.end < held_size)
        {
            let text = "your checkpoint is newer than the end of the file, so later records can be missing; ask for a new file, or for a period with an end";
            let add =
                if is_requested { Assessment::add_requirement } else { Assessment::add_warning };
            add(assessment, "time", CheckStatus::Open, text);
        }
    }

    /// Compares the time up to which a result is complete with the reader's clock and requirement. `None` means that
    /// it ends at a position instead. Returns false for a time in the future.
    pub fn assess_time(&self, assessment: &mut Assessment, until_us: Option<i64>) -> bool {
        let time = Timestamp::from_micros;
        if let Some((until_us, now_us)) = until_us.zip(self.now_us)
            && until_us.saturating_sub(now_us) > FUTURE_US_MAX
        {
            let text = format!(
                "it claims to be complete up to {}, which is in the future: your clock shows {}; records can still be added",
                time(until_us),
                time(now_us)
            );
            assessment.add_requirement("completeness", CheckStatus::Open, text);
            return false;
        }
        if let Some(required_us) = self.complete_until_us.filter(|it| Some(*it) > until_us) {
            let required_time = time(required_us);
            let text = format!(
                "you need a result that is complete up to {required_time}; request a new one"
            );
            assessment.add_requirement("time", CheckStatus::Open, text);
        }
        true
    }
}

impl Assessment {
    /// Adds the doubt about a period that begins before the first entry of `log`, which is of the time `log_start_time`. A dropped
    /// collection prevents success. A loss by a restore is a warning, as it is within a log.
    fn assess_period_before_log(
        &mut self,
        log: LogName<'_>,
        replacement: &Replacement,
        log_start_time: Timestamp,
    ) {
        let caveat = match replacement {
            // The statement is not signed, so the number of the log must confirm the restore.
            Replacement::Created { earlier: None } if log.number >= RESTORED_LOG_NUMBER_MIN => {
                let cause = replacement.description_for_reader();
                self.requirements.retain(|it| it.text != cause);
                let text = format!(
                    "{cause}, so records of the period before {log_start_time} can be lost"
                );
                return self.add_warning("completeness", CheckStatus::Open, text);
            }
            Replacement::Restored { earlier, .. } | Replacement::Recovered { earlier, .. }
                if LogName::of(earlier).number == 1 =>
            {
                return;
            }
            Replacement::Created { .. } => "is not the first of its name",
            // The restored log can itself have replaced a dropped one.
            Replacement::Restored { .. } | Replacement::Recovered { .. } | Replacement::Unknown => {
                "may have replaced a dropped collection of its name"
            }
        };
        let text = format!(
            "records of the period can be in an earlier log, because this one began at {log_start_time}, and {caveat}"
        );
        self.add_requirement("completeness", CheckStatus::Open, text);
    }

    /// Adds the records that receipts have proven.
    pub fn add_proven_records(&mut self, records: &[Verdict]) {
        self.add_genuine_records(records.len());
        let missing_bodies = records.iter().filter(|it| !it.body_matches);
        let missing_bodies: Vec<String> =
            missing_bodies.map(|it| it.leaf.seq.to_string()).collect();
        if !missing_bodies.is_empty() {
            let text = format!(
                "the content is erased or withheld for seq {}, and the file does not show which",
                missing_bodies.join(", ")
            );
            self.add_warning("documents", CheckStatus::Open, text);
        }
    }

    /// Adds that `count` records are genuine.
    pub fn add_genuine_records(&mut self, count: usize) {
        let text = match count {
            0 => return,
            1 => "the record is genuine and unchanged".to_owned(),
            _ => format!("all {count} records are genuine and unchanged"),
        };
        self.add_requirement("records", CheckStatus::Proven, text);
    }

    /// Adds that receipts alone do not prove completeness.
    pub fn incomplete(&mut self) {
        let text = "other records may match, and later revisions may exist";
        self.add_note("completeness", CheckStatus::Open, text);
    }

    /// Adds the caveat that the times in a log come from the operator's clock.
    pub fn add_clock_caveat(&mut self) {
        self.add_note(
            "clock",
            CheckStatus::Claimed,
            "all times come from the clock of the database",
        );
    }

    /// Adds the time stamp of an `authority`, which the caller has verified.
    pub fn add_time_stamp(&mut self, time: Timestamp, authority: &str) {
        let text = format!("each record existed before {time}, confirmed by {authority}");
        self.add_requirement("time", CheckStatus::Proven, text);
    }

    /// Compares the commit times of records with their verified time stamps, and warns of the first pair that does not
    /// agree.
    pub fn check_commit_times(&mut self, pairs: impl IntoIterator<Item = (Timestamp, Timestamp)>) {
        for (commit_time, authority_time) in pairs {
            let text = match authority_time.micros().saturating_sub(commit_time.micros()) {
                late_us if late_us > TIMESTAMP_LATE_US_MAX => "so it can be backdated",
                late_us if late_us < -TIMESTAMP_EARLY_US_MAX => "so this date is false",
                _ => continue,
            };
            let text = format!(
                "a record is dated {commit_time}, but its time stamp is of {authority_time}, {text}"
            );
            return self.add_warning("time", CheckStatus::Open, text);
        }
    }
}
