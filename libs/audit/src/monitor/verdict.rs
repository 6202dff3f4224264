//! Builds the verdict of a round. Turns checked erasures and drops into log lines, findings and alarms.

use std::collections::BTreeMap;

use blockdb::hosting::checker::{Event, Judged};
use blockdb::proof::{Assessment, Standing};
use blockdb::{Error, Result, Timestamp};

use super::{Level, Monitor, Purpose};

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
        self.memory.state.assess(&mut assessment);
        assessment.requirements.extend(self.concluded.requirements.iter().cloned());
        assessment
    }

    /// Returns the worst open problem, or `None` if everything is verified and all alarms are delivered.
    ///
    /// - `integrity_violation`: a log contradicts itself or its signatures, or a removal has broken a rule;
    /// - `not_found`: the server or a log is missing for longer than the option `patience`;
    /// - `unavailable`: something could not be verified yet, or the webhook has not received all alarms;
    /// - `unverified`: the last round could not check a statement or an erasure, or it was stopped.
    pub fn complaint(&self) -> Option<Error> {
        let has_run = !self.concluded.requirements.is_empty();
        let open = || self.concluded.to_result().err().filter(|_| has_run);
        self.memory.state.complaint().or_else(open)
    }

    /// Ends the verdict of a round that has verified `logs` logs.
    pub(super) fn conclude_verdict(&mut self, logs: usize, is_first: bool) -> Result<()> {
        let mut verdict = std::mem::take(&mut self.found);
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
            if !self.memory.state.has_failures() {
                verdict.require("witnesses", Standing::Proven, text);
            }
        } else if keys.witness_count() > 0 {
            let text = "the witnesses in your file were not checked; add the line `witnesses 1` to require one";
            verdict.mention("witnesses", Standing::Open, text);
        }
        let waiting: usize = self.memory.state.watches.values().map(|it| it.waiting.len()).sum();
        if waiting > 0 && self.options.copy.is_some() {
            let text = format!(
                "{waiting} erasures or drops have not reached the copy, because of a rule or your delay"
            );
            verdict.limit("erasures", Standing::Proven, text);
        }
        if self.memory.state.watches.values().flat_map(|it| &it.waiting).any(|it| it.has_alarm) {
            let how = if self.settings.is_some() {
                "run `blockdb auditor accept`"
            } else {
                "add --acknowledge once"
            };
            let text = format!("a reported removal is still open; examine it, and then {how}");
            verdict.require("erasures", Standing::Open, text);
        }
        let state = &self.memory.state;
        for watch in state.watches.values().filter(|it| state.is_verified(&it.origin)) {
            watch.assess_replacement(&watch.origin, keys, &mut verdict);
        }
        if let Some(settings) = &mut self.settings {
            settings.sift(&mut verdict);
            if self.purpose != Purpose::Check {
                settings.store(&self.options.folder)?;
            }
        }
        // A monitor that keeps running prints no verdict, so its log names each replaced log once.
        for warning in verdict
            .warnings()
            .filter(|it| it.topic == "restores" && !self.concluded.requirements.contains(it))
        {
            self.log(Level::Warning, &warning.text);
        }
        self.concluded = verdict;
        Ok(())
    }

    /// Stores the result of checking erasures and drops, logs them, and raises an alarm for each collection with a
    /// broken rule.
    pub(super) fn note_judged(&mut self, Judged { watches, events }: Judged) -> Result<()> {
        self.memory.state.watches.extend(watches);
        let mut raised = Vec::new();
        let is_urgent = !events.is_empty();
        let mut broken = BTreeMap::new();
        let mut lawful = BTreeMap::new();
        for (name, event) in events {
            match event {
                Event::Happened(text) | Event::Released(text) => {
                    self.log(Level::Info, &format!("{name}: {text}"));
                    self.found.limit("erasures", Standing::Proven, format!("{name}: {text}"));
                    lawful
                        .entry(name)
                        .or_insert(RemovalSummary { detail: text, count: 0 })
                        .count += 1;
                }
                Event::Shortened(text) => {
                    self.log(Level::Info, &format!("{name}: {text}"));
                    self.found.limit("retention", Standing::Proven, format!("{name}: {text}"));
                }
                Event::Broken(text) => {
                    broken.entry(name).or_insert(RemovalSummary { detail: text, count: 0 }).count +=
                        1
                }
                Event::Unchecked(topic, text) => {
                    let now_us = self.memory.now_us();
                    self.memory.state.note_unchecked(&name, &[], text.clone(), now_us);
                    self.note_open(topic, format!("{name}: {text}"), true)
                }
                Event::Doubtful(topic, text) => {
                    self.note_open(topic, format!("{name}: {text}"), false)
                }
            }
        }
        let now_us = self.memory.now_us();
        let delay_us = self.memory.state.delay_us;
        lawful.retain(|name, _| {
            delay_us > 0 && self.options.copy.is_some() && !broken.contains_key(name)
        });
        for (name, RemovalSummary { mut detail, count }) in lawful {
            if count > 1 {
                detail += &format!("; the log of the monitor has {} more", count - 1);
            }
            let end = Timestamp::from_micros(now_us.saturating_add(delay_us));
            detail += &format!("; the copy keeps removed documents at least until {end}");
            self.memory.state.note_delayed(name, detail, now_us);
        }
        for (name, RemovalSummary { mut detail, count }) in broken {
            if count > 1 {
                detail += &format!("; {} later removals break a rule too", count - 1);
            }
            raised.extend(self.memory.state.note_broken_rule(name, detail, self.memory.now_us()));
        }
        if is_urgent { self.announce(&raised) } else { Ok(()) }
    }

    /// Warns once in a round that the copy does not follow the audit log any more.
    pub(super) fn note_kept_audit_log(&mut self) {
        let text = "a restore has lost events of _audit; the copy keeps them, so only a new copy gets the later events";
        if self.found.warnings().all(|it| it.text != text) {
            self.found.mention("restores", Standing::Open, text);
        }
    }

    /// Warns of a key rotation. `line` is the new key.
    pub(super) fn note_newer_key(&mut self, line: &str) {
        let how = if self.settings.is_some() {
            " with `blockdb auditor init --verifier-key KEY`"
        } else {
            ""
        };
        let text = format!(
            "the server also signs with the key {line}, which is not in your verifier keys: it has begun a \
             key rotation; confirm the new key with its operator, and add it{how} before the old one stops signing"
        );
        self.note_open("keys", text, false);
    }

    /// Logs something that the round has not proven. It prevents success if it `is_required`.
    pub(super) fn note_open(&mut self, topic: &str, text: String, is_required: bool) {
        self.log(Level::Warning, &text);
        match is_required {
            true => self.found.require(topic, Standing::Open, text),
            false => self.found.mention(topic, Standing::Open, text),
        }
    }
}
