//! Starts the thread of a round, and applies its events to the state and the journal.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;

use blockdb::proof::CheckStatus;
use blockdb::unstable::system::read_if_exists;
use blockdb::{Code, Error, Result};

use super::deadline::ProgressDeadline;
use super::full_verify::FullVerification;
use super::journal::Severity;
use super::round::{RoundEvent, RoundTask};
use super::state::RoundResults;
use super::{CHECKPOINTS_FILE, Monitor, MonitorLogLevel, POLL_INTERVAL, duration_to_us, losses};

/// Limit of the rounds that have timed out, and whose threads still wait for the server. Above it, no new round
/// begins.
const ABANDONED_ROUNDS_MAX: usize = 20;

impl Monitor {
    /// Starts the thread of a round, and handles its events until it ends or times out. Returns `None` if `stop` is
    /// set. The inner error is a failure of the server, and the outer one a failure of the monitor.
    pub(super) fn drive_round(
        &mut self,
        round: &mut RoundResults,
        new_leaf_count: &mut u64,
        mut full_scan: Option<&mut FullVerification<'_>>,
        stop: &AtomicBool,
    ) -> Result<Option<Result<()>>> {
        self.abandoned_rounds.retain(|thread| !thread.is_finished());
        if self.abandoned_rounds.len() > ABANDONED_ROUNDS_MAX {
            let detail = "the server keeps too many requests open without a response";
            return Ok(Some(Err(Error::new(Code::Unavailable, detail))));
        }
        // Let the copy apply the erasures and drops whose delay is over.
        let erasure_delay_us =
            // The stored `delay_us` is how long the copy keeps removed documents, as the user has last set it.
            self.options.erasure_delay.map_or(self.state_store.state.delay_us, duration_to_us);
        let now_us = self.state_store.now_us();
        self.state_store.state.delay_us = erasure_delay_us;
        let watches = self.state_store.state.collection_audits.values_mut();
        let released_count: usize =
            watches.map(|watch| watch.release_due_removals(erasure_delay_us, now_us)).sum();
        if released_count > 0 && self.options.backup_folder.is_some() {
            self.log(
                MonitorLogLevel::Info,
                &format!(
                    "the copy now follows {released_count} erasures or drops that have waited"
                ),
            );
        }
        // Start the round with a copy of the state. Only this thread changes the state itself.
        let stored_checkpoints = read_if_exists(
            &*self.state_store.host.vfs,
            &self.options.folder.join(CHECKPOINTS_FILE),
            1,
        )?;
        let sizes =
            self.state_store.state.logs.iter().map(|(origin, log)| (origin.clone(), log.size));
        let task = RoundTask {
            options: self.options.clone(),
            has_auditor_folder: self.settings.is_some(),
            full_scan: full_scan.as_ref().map(|it| it.options.clone()),
            verified_sizes: sizes.collect(),
            has_state_file: stored_checkpoints.is_some(),
            refused_origins: (self.journal.replaced_logs())
                .filter(|it| it.is_open() && it.severity == Severity::Failure)
                // Version 0.2 has not looked for the rules that a restore has lost.
                .filter(|it| it.seen_by.is_some())
                .map(|it| it.subject.clone())
                .collect(),
            unwitnessed_notes: self.unwitnessed_notes.clone(),

            audit_states: self.state_store.state.collection_audits.clone(),
            removal_delay_us: erasure_delay_us,
            collections_listed_us: self.state_store.state.listed_us,
            started_us: now_us,
        };
        let (sender, receiver) = channel();
        let thread = thread::spawn(move || task.run(&sender));
        let clock = self.state_store.host.clock.clone();
        let mut deadline = ProgressDeadline::new(clock.monotonic_us());
        // Apply the events of the round. Progress extends its deadline.
        loop {
            if stop.load(Ordering::Relaxed) {
                return Ok(None);
            }
            let message = receiver.recv_timeout(POLL_INTERVAL);
            let now_us = clock.monotonic_us();
            match message {
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    let detail = "the responses of the server have caused a panic";
                    return Ok(Some(Err(Error::new(Code::Internal, detail))));
                }
                Ok(RoundEvent::Progress { bytes }) => deadline.extend_for_leaves(bytes, now_us),
                Ok(RoundEvent::Verified { collection, origin, size, is_up_to_checkpoint }) => {
                    deadline.extend_for_log(now_us);
                    self.record_returned_log(&origin)?;
                    let state = &mut self.state_store.state;
                    let old_size = state.logs.get(&origin).map_or(0, |log| log.size);
                    state.record_verified(&origin, &collection, size);
                    *new_leaf_count += size.saturating_sub(old_size);
                    if is_up_to_checkpoint {
                        round.record_verified(origin, collection)
                    } else {
                        self.state_store.save()?
                    }
                }
                Ok(RoundEvent::Failed { collection, error }) => {
                    self.log(MonitorLogLevel::Warning, &format!("{collection}: {}", error.detail()));
                    let state = &self.state_store.state;
                    if let Some(subject) = state.expected_subject(&collection, &self.options.ignore) {
                        self.record_error(&subject, &error)?;
                    }
                    round.record_failure(&self.state_store.state, &collection, error);
                }
                Ok(RoundEvent::NewerKey { verifier_key }) => self.warn_of_key_rotation(&verifier_key),
                Ok(RoundEvent::Ignored { collection }) => {
                    let text = format!(
                        "the collection {collection:?} exists, and is not verified because of --ignore"
                    );
                    self.report_unproven("ignored", text, false);
                }
                Ok(RoundEvent::Found(mut findings)) => {
                    findings.extend(losses::lost_erasures(&self.journal, &findings));
                    self.record(findings)?;
                }
                Ok(RoundEvent::LogMissing { origin }) => round.missing_origins.push(origin),
                Ok(RoundEvent::Witnessed(signature)) => {
                    let earlier = self.oldest_signature.take();
                    self.oldest_signature = earlier.into_iter().chain([signature]).min();
                }
                Ok(RoundEvent::WitnessWarning(text)) => {
                    self.round_verdict.add_warning("witnesses", CheckStatus::Open, text);
                }
                Ok(RoundEvent::Unwitnessed { collection, note: Some(note) }) => {
                    self.unwitnessed_notes.insert(collection, note);
                }
                Ok(RoundEvent::Unwitnessed { collection, note: None }) => {
                    self.unwitnessed_notes.remove(&collection);
                }
                Ok(RoundEvent::Postponed { collection }) => {
                    let text = format!("the witnesses have not signed all of {collection}, so your folder does not remember its newest entries yet");
                    self.round_verdict.add_warning("witnesses", CheckStatus::Open, text);
                    round.record_postponed(&self.state_store.state, collection);
                }
                Ok(RoundEvent::ListingUnverified(reason)) => self.round_verdict.add_warning(
                    "history",
                    CheckStatus::Open,
                    format!("{reason}, so the server can hide collections"),
                ),
                Ok(RoundEvent::CollectionsListed { new_audit_states: watches, time_us }) => {
                    self.state_store.state.collection_audits.extend(watches);
                    self.state_store.state.listed_us = time_us;
                }
                Ok(RoundEvent::RemovalsChecked { origin, removals }) => self.handle_removals(&origin, removals)?,
                Ok(RoundEvent::CopyRetainsRemoved { backup_folder: copy, restore_time }) => self.log(
                    MonitorLogLevel::Warning,
                    &format!(
                        "the copy keeps removed documents; `blockdb --db NEW restore {} --at {restore_time}` brings them back",
                        copy.display()
                    ),
                ),
                Ok(RoundEvent::CopyRetainsAuditLog) => self.warn_retained_audit_log(),
                Ok(RoundEvent::MapAuditProgress) => deadline = ProgressDeadline::new(now_us),
                Ok(RoundEvent::MapsAudited { collection, findings }) => self.handle_audit_findings(&collection, &findings)?,
                Ok(RoundEvent::MapsUnaudited { collection }) => self.warn_unaudited(collection),
                Ok(RoundEvent::CheckpointReceived) => deadline.extend_for_log(now_us),
                Ok(RoundEvent::Copied(report)) if report.blocks > 0 => {
                    let blocks = report.blocks;
                    let records = report.records;
                    self.log(
                        MonitorLogLevel::Info,
                        &format!("{blocks} blocks were copied; the copy has {records} records"),
                    );
                }
                Ok(RoundEvent::Copied(_)) => {}
                Ok(RoundEvent::ScanProgress { done, total }) => full_scan.iter().for_each(|it| (it.progress)(done, total)),
                Ok(RoundEvent::ScanReport(report)) => {
                    if let Some(full_scan) = &mut full_scan {
                        full_scan.report = Ok(*report);
                    }
                }
                Ok(RoundEvent::Ended(mut server_result)) => {
                    if let Some(full_scan) = full_scan
                        && let Err(error) = server_result
                    {
                        server_result = Err(full_scan.record_failure(error)?);
                    }
                    return Ok(Some(server_result));
                }
            }
            // The user of a full verification sees its progress, and can interrupt it.
            if full_scan.is_none() && deadline.is_expired(now_us) {
                self.abandoned_rounds.push(thread);
                let detail = "the server does not respond, or sends its responses too slowly";
                return Ok(Some(Err(Error::new(Code::Unavailable, detail))));
            }
        }
    }
}
