//! Builds the verdict of a round. Turns checked erasures and drops into log lines, findings and alarms. The
//! copy is the monitor's own backup. `CheckStatus::Open` marks a finding that is neither proven nor refuted.

use std::collections::BTreeMap;

use blockdb::hosting::checker::{RetentionEvent, RetentionFindings};
use blockdb::proof::{Assessment, CheckStatus};
use blockdb::{Error, Result, Timestamp};

use super::{Monitor, MonitorLogLevel, RoundPurpose};

/// Several removals from one collection, which share one message.
struct RemovalSummary {
    /// The description of the first one.
    detail: String,
    count: usize,
}

impl Monitor {
    /// The verdict of the last round, with the alarms that are still open.
    pub fn assessment(&self) -> Assessment {
        let mut assessment = Assessment::default();
        self.state_store.state.assess(&mut assessment);
        assessment.requirements.extend(self.last_verdict.requirements.iter().cloned());
        assessment
    }

    /// Returns the worst open problem, or `None` if everything is verified and all alarms are delivered.
    ///
    /// - `integrity_violation`: a log contradicts itself or its signatures, or a removal has broken a rule;
    /// - `not_found`: the server or a log is missing for longer than the option `patience`;
    /// - `unavailable`: something could not be verified yet, or the webhook has not received all alarms;
    /// - `unverified`: the last round could not check a statement or an erasure, or it was stopped.
    pub fn outcome_error(&self) -> Option<Error> {
        let has_verdict = !self.last_verdict.requirements.is_empty();
        let unproven_error = || self.last_verdict.to_result().err().filter(|_| has_verdict);
        self.state_store.state.worst_problem().or_else(unproven_error)
    }

    /// Ends the verdict of a round that has verified `log_count` logs.
    pub(super) fn finish_verdict(&mut self, log_count: usize, is_first_round: bool) -> Result<()> {
        let mut verdict = std::mem::take(&mut self.findings);
        let keys = &self.options.keys;
        // `replacing` has the new logs that do not continue the verified ones of their names.
        // `settings` are those of an auditor. They are `None` if the folder belongs to a plain monitor.
        let has_losses = self
            .settings
            .as_ref()
            .is_some_and(|it| !it.accepted.replacing.is_empty() || !it.accepted.dropped.is_empty());
        let text = match is_first_round {
            false if has_losses => {
                "the database still has all that you have verified before, apart from the losses that you have accepted"
            }
            true => {
                "this is the first state that your folder remembers, and later ones must continue it"
            }
            false => "the database still has all that you have verified before",
        };
        // A required finding decides the verdict. A notice does not, but is a warning unless it is proven. A caveat
        // is a limit of the check, and never a warning.
        verdict.add_required("history", CheckStatus::Proven, text);
        if log_count == 0 {
            verdict.add_notice("history", CheckStatus::Open, "no collection was verified");
        } else if keys.witnesses_min() > 0 {
            let required = keys.witnesses_min();
            let last_witnessed_suffix = self
                .last_witnessed_us
                .map(|it| format!(", last at {}", Timestamp::from_micros(it)));
            let text = format!(
                "the required witnesses ({required}) have signed the collections{}",
                last_witnessed_suffix.unwrap_or_default()
            );
            if !self.state_store.state.has_failures() {
                verdict.add_required("witnesses", CheckStatus::Proven, text);
            }
        } else if keys.witness_count() > 0 {
            let text = "the witnesses in your file were not checked; add the line `witnesses 1` to require one";
            verdict.add_notice("witnesses", CheckStatus::Open, text);
        }
        // `watches` has the state of each collection. `waiting` are the removals that the copy has not applied yet.
        let delayed_count: usize =
            self.state_store.state.watches.values().map(|it| it.waiting.len()).sum();
        if delayed_count > 0 && self.options.backup_folder.is_some() {
            let text = format!(
                "{delayed_count} erasures or drops have not reached the copy, because of a rule or your delay"
            );
            verdict.add_caveat("erasures", CheckStatus::Proven, text);
        }
        if self.state_store.state.watches.values().flat_map(|it| &it.waiting).any(|it| it.has_alarm)
        {
            let advice = if self.settings.is_some() {
                "run `blockdb auditor accept`"
            } else {
                "add --acknowledge once"
            };
            let text = format!("a reported removal is still open; examine it, and then {advice}");
            verdict.add_required("erasures", CheckStatus::Open, text);
        }
        let state = &self.state_store.state;
        for watch in state.watches.values().filter(|it| state.is_verified(&it.origin)) {
            watch.assess_replacement(&watch.origin, keys, &mut verdict);
        }
        if let Some(settings) = &mut self.settings {
            settings.remove_accepted_warnings(&mut verdict);
            if self.purpose != RoundPurpose::InternalCheck {
                settings.store(&self.options.folder)?;
            }
        }
        // A monitor that keeps running prints no verdict, so its log names each replaced log once.
        for warning in verdict
            .warnings()
            .filter(|it| it.topic == "restores" && !self.last_verdict.requirements.contains(it))
        {
            self.log(MonitorLogLevel::Warning, &warning.text);
        }
        self.last_verdict = verdict;
        Ok(())
    }

    /// Stores the result of checking erasures and drops, logs them, and raises an alarm for each collection with a
    /// broken rule.
    pub(super) fn handle_removals(
        &mut self,
        RetentionFindings { audit_states: watches, events }: RetentionFindings,
    ) -> Result<()> {
        self.state_store.state.watches.extend(watches);
        let mut new_alarms = Vec::new();
        let has_events = !events.is_empty();
        let mut violations = BTreeMap::new();
        let mut permitted_removals = BTreeMap::new();
        for (name, event) in events {
            match event {
                RetentionEvent::Removal(text) | RetentionEvent::HoldReleased(text) => {
                    self.log(MonitorLogLevel::Info, &format!("{name}: {text}"));
                    self.findings.add_caveat(
                        "erasures",
                        CheckStatus::Proven,
                        format!("{name}: {text}"),
                    );
                    permitted_removals
                        .entry(name)
                        .or_insert(RemovalSummary { detail: text, count: 0 })
                        .count += 1;
                }
                RetentionEvent::RetentionShortened(text) => {
                    self.log(MonitorLogLevel::Info, &format!("{name}: {text}"));
                    self.findings.add_caveat(
                        "retention",
                        CheckStatus::Proven,
                        format!("{name}: {text}"),
                    );
                }
                RetentionEvent::Violation(text) => {
                    violations
                        .entry(name)
                        .or_insert(RemovalSummary { detail: text, count: 0 })
                        .count += 1
                }
                RetentionEvent::Unchecked(topic, text) => {
                    let now_us = self.state_store.now_us();
                    self.state_store.state.record_unchecked(&name, &[], text.clone(), now_us);
                    self.report_unproven(topic, format!("{name}: {text}"), true)
                }
                RetentionEvent::Suspicious(topic, text) => {
                    self.report_unproven(topic, format!("{name}: {text}"), false)
                }
            }
        }
        let now_us = self.state_store.now_us();
        let erasure_delay_us = self.state_store.state.delay_us;
        permitted_removals.retain(|name, _| {
            erasure_delay_us > 0
                && self.options.backup_folder.is_some()
                && !violations.contains_key(name)
        });
        for (name, RemovalSummary { mut detail, count }) in permitted_removals {
            if count > 1 {
                detail += &format!("; the log of the monitor has {} more", count - 1);
            }
            let end = Timestamp::from_micros(now_us.saturating_add(erasure_delay_us));
            detail += &format!("; the copy keeps removed documents at least until {end}");
            self.state_store.state.record_delayed_removal(name, detail, now_us);
        }
        for (name, RemovalSummary { mut detail, count }) in violations {
            if count > 1 {
                detail += &format!("; {} later removals break a rule too", count - 1);
            }
            new_alarms.extend(self.state_store.state.raise_broken_rule(
                name,
                detail,
                self.state_store.now_us(),
            ));
        }
        if has_events { self.publish_alarms(&new_alarms) } else { Ok(()) }
    }

    /// Warns once in a round that the copy does not follow the audit log any more.
    pub(super) fn warn_retained_audit_log(&mut self) {
        let text = "a restore has lost events of _audit; the copy keeps them, so only a new copy gets the later events";
        if self.findings.warnings().all(|it| it.text != text) {
            self.findings.add_notice("restores", CheckStatus::Open, text);
        }
    }

    /// Warns of a key rotation to the given verifier key.
    pub(super) fn warn_of_key_rotation(&mut self, verifier_key: &str) {
        let advice = if self.settings.is_some() {
            " with `blockdb auditor init --verifier-key KEY`"
        } else {
            ""
        };
        let text = format!(
            "the server also signs with the key {verifier_key}, which is not in your verifier keys: it has begun a \
             key rotation; confirm the new key with its operator, and add it{advice} before the old one stops signing"
        );
        self.report_unproven("keys", text, false);
    }

    /// Logs something that the round has not proven. It prevents success if it `is_required`.
    pub(super) fn report_unproven(&mut self, topic: &str, text: String, is_required: bool) {
        self.log(MonitorLogLevel::Warning, &text);
        match is_required {
            true => self.findings.add_required(topic, CheckStatus::Open, text),
            false => self.findings.add_notice(topic, CheckStatus::Open, text),
        }
    }
}
