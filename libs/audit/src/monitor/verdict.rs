//! Builds the verdict of a round. Turns checked erasures and drops into log lines, findings and alarms.

use std::collections::BTreeMap;

use blockdb::hosting::checker::{RetentionEvent, RetentionFindings};
use blockdb::proof::{Assessment, Standing};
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
    pub fn complaint(&self) -> Option<Error> {
        let has_run = !self.last_verdict.requirements.is_empty();
        let unproven = || self.last_verdict.to_result().err().filter(|_| has_run);
        self.state_store.state.worst_problem().or_else(unproven)
    }

    /// Ends the verdict of a round that has verified `logs` logs.
    pub(super) fn finish_verdict(&mut self, logs: usize, is_first: bool) -> Result<()> {
        let mut verdict = std::mem::take(&mut self.findings);
        let keys = &self.options.keys;
        let has_losses = self
            .settings
            .as_ref()
            .is_some_and(|it| !it.accepted.replacing.is_empty() || !it.accepted.dropped.is_empty());
        let text = match is_first {
            false if has_losses => {
                "the database still has all that you have verified before, apart from the losses that you have accepted"
            }
            true => {
                "this is the first state that your folder remembers, and later ones must continue it"
            }
            false => "the database still has all that you have verified before",
        };
        verdict.require("history", Standing::Proven, text);
        if logs == 0 {
            verdict.mention("history", Standing::Open, "no collection was verified");
        } else if keys.witnesses_min() > 0 {
            let required = keys.witnesses_min();
            let last =
                self.witnessed_us.map(|it| format!(", last at {}", Timestamp::from_micros(it)));
            let text = format!(
                "the required witnesses ({required}) have signed the collections{}",
                last.unwrap_or_default()
            );
            if !self.state_store.state.has_failures() {
                verdict.require("witnesses", Standing::Proven, text);
            }
        } else if keys.witness_count() > 0 {
            let text = "the witnesses in your file were not checked; add the line `witnesses 1` to require one";
            verdict.mention("witnesses", Standing::Open, text);
        }
        let delayed_count: usize =
            self.state_store.state.watches.values().map(|it| it.waiting.len()).sum();
        if delayed_count > 0 && self.options.copy.is_some() {
            let text = format!(
                "{delayed_count} erasures or drops have not reached the copy, because of a rule or your delay"
            );
            verdict.limit("erasures", Standing::Proven, text);
        }
        if self.state_store.state.watches.values().flat_map(|it| &it.waiting).any(|it| it.has_alarm)
        {
            let advice = if self.settings.is_some() {
                "run `blockdb auditor accept`"
            } else {
                "add --acknowledge once"
            };
            let text = format!("a reported removal is still open; examine it, and then {advice}");
            verdict.require("erasures", Standing::Open, text);
        }
        let state = &self.state_store.state;
        for watch in state.watches.values().filter(|it| state.is_verified(&it.origin)) {
            watch.assess_replacement(&watch.origin, keys, &mut verdict);
        }
        if let Some(settings) = &mut self.settings {
            settings.remove_accepted_warnings(&mut verdict);
            if self.purpose != RoundPurpose::Check {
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
        RetentionFindings { watches, events }: RetentionFindings,
    ) -> Result<()> {
        self.state_store.state.watches.extend(watches);
        let mut new_alarms = Vec::new();
        let has_events = !events.is_empty();
        let mut violations = BTreeMap::new();
        let mut permitted = BTreeMap::new();
        for (name, event) in events {
            match event {
                RetentionEvent::Removal(text) | RetentionEvent::HoldReleased(text) => {
                    self.log(MonitorLogLevel::Info, &format!("{name}: {text}"));
                    self.findings.limit("erasures", Standing::Proven, format!("{name}: {text}"));
                    permitted
                        .entry(name)
                        .or_insert(RemovalSummary { detail: text, count: 0 })
                        .count += 1;
                }
                RetentionEvent::RetentionShortened(text) => {
                    self.log(MonitorLogLevel::Info, &format!("{name}: {text}"));
                    self.findings.limit("retention", Standing::Proven, format!("{name}: {text}"));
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
        let delay_us = self.state_store.state.delay_us;
        permitted.retain(|name, _| {
            delay_us > 0 && self.options.copy.is_some() && !violations.contains_key(name)
        });
        for (name, RemovalSummary { mut detail, count }) in permitted {
            if count > 1 {
                detail += &format!("; the log of the monitor has {} more", count - 1);
            }
            let end = Timestamp::from_micros(now_us.saturating_add(delay_us));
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
            self.findings.mention("restores", Standing::Open, text);
        }
    }

    /// Warns of a key rotation. `line` is the new key.
    pub(super) fn warn_newer_key(&mut self, line: &str) {
        let advice = if self.settings.is_some() {
            " with `blockdb auditor init --verifier-key KEY`"
        } else {
            ""
        };
        let text = format!(
            "the server also signs with the key {line}, which is not in your verifier keys: it has begun a \
             key rotation; confirm the new key with its operator, and add it{advice} before the old one stops signing"
        );
        self.report_unproven("keys", text, false);
    }

    /// Logs something that the round has not proven. It prevents success if it `is_required`.
    pub(super) fn report_unproven(&mut self, topic: &str, text: String, is_required: bool) {
        self.log(MonitorLogLevel::Warning, &text);
        match is_required {
            true => self.findings.require(topic, Standing::Open, text),
            false => self.findings.mention(topic, Standing::Open, text),
        }
    }
}
