//! The defences of docs/concepts/detection.md, and the rule by which the model judges each of them. A *life*
//! is one simulated run of a database. A *defence* is a party, such as an auditor, that detects rewritten logs.
//!
//! A defence must accept a log that continues the one that it has seen, and must refuse one that lacks a record which it has
//! seen. After a refusal, its owner follows the advice in the message, and that must end the alarm.

mod auditor;
mod checkpoints;
mod monitor;
mod published;
mod witness;

use std::collections::BTreeMap;

use blockdb::Code;
use blockdb::internals::host::simulated::SeededRng;

use crate::check_result::{CheckResult, ensure};
use crate::deployments::{Deployment, RunningDatabase};
use crate::life::LifeSimulation;
use crate::model::{Model, ObservedLogPrefix};

/// One party that remembers logs.
pub trait Defence {
    fn name(&self) -> &'static str;
    /// Examines logs, and remembers those that it accepts.
    fn inspect(&mut self, view: &DatabaseView<'_>) -> CheckResult<Refusals>;
}

/// The messages of a defence, by the names of the collections that it has refused.
pub type Refusals = BTreeMap<String, String>;

/// The name in [`Refusals`] for the logs of the database itself, such as `_system`.
const SYSTEM_LOGS: &str = "_";

/// A database that is shown to a defence.
pub struct DatabaseView<'a> {
    pub running_db: &'a dyn RunningDatabase,
    /// The collections to examine.
    pub collection_names: &'a [String],
    /// The file of verifier keys of the defence's owner.
    pub verifier_keys: &'a str,
    /// The true content. `None` for the database of a cheater, which the life does not continue.
    pub model: Option<&'a Model>,
    /// Whether a restore can have lost something since the last inspection.
    pub may_follow_data_loss: bool,
    /// The true time.
    pub now_us: i64,
}

/// A defence, and what the model knows about it.
pub struct TrackedDefence {
    defence: Box<dyn Defence>,
    /// The lines with which its owner has accepted other histories.
    accept_lines: String,
    /// The history of each name that it has accepted last, and the number of losses before that.
    last_histories: BTreeMap<String, (ObservedLogPrefix, u64)>,
    /// The number of restores with a possible loss at the time of its last inspection.
    known_loss_count: u64,
}

impl DatabaseView<'_> {
    /// Runs `check` for each collection. The error `integrity_violation` is a refusal.
    fn check_each_collection(
        &self,
        mut check: impl FnMut(&str) -> CheckResult<blockdb::Result<()>>,
    ) -> CheckResult<Refusals> {
        let mut refusals = Refusals::new();
        for name in self.collection_names {
            match check(name)? {
                Err(error) if error.code() == Code::IntegrityViolation => {
                    refusals.insert(name.clone(), error.detail().to_owned());
                }
                result => result?,
            }
        }
        Ok(refusals)
    }
}

/// The defences of one life. Witness and monitor take the most time, so fewer lives have them.
pub fn choose_defences(
    deployment: Deployment,
    rng: &mut SeededRng,
) -> CheckResult<Vec<TrackedDefence>> {
    let mut defences: Vec<Box<dyn Defence>> = Vec::new();
    if rng.chance(1, 2) {
        defences.push(Box::new(auditor::Auditor::default()));
    }
    if rng.chance(1, 3) {
        defences.push(Box::new(checkpoints::CheckpointAuditor::default()));
    }
    if rng.chance(1, 3) {
        defences.push(Box::new(published::Publisher::new()?));
    }
    if rng.chance(1, 4) {
        defences.push(Box::new(witness::WitnessDefence::new(rng.next_u64())?));
    }
    if deployment == Deployment::Server {
        defences.push(Box::new(monitor::Monitor::new(rng.chance(1, 2))?));
    }
    let empty_accept_lines = String::new;
    let empty_histories = BTreeMap::new;
    let track = |defence| TrackedDefence {
        defence,
        accept_lines: empty_accept_lines(),
        last_histories: empty_histories(),
        known_loss_count: 0,
    };
    Ok(defences.into_iter().map(track).collect())
}

pub fn inspect_with_all(life: &mut LifeSimulation) -> CheckResult {
    (0..life.defences.len()).try_for_each(|defence_index| inspect_with(life, defence_index))
}

/// Shows the honest database to one defence.
pub fn inspect_with(life: &mut LifeSimulation, defence_index: usize) -> CheckResult {
    let defence_name = life.defences[defence_index].defence.name();
    life.log_detail(format!("{defence_name} looks"));
    let follows_loss = life.defences[defence_index].known_loss_count != life.lossy_restore_count;
    let refusals = run_inspection(life, defence_index)?;
    let tracked = &mut life.defences[defence_index];
    if let Some(message) = refusals.get(SYSTEM_LOGS) {
        ensure!(follows_loss, "a false alarm of {defence_name}: {message}");
        tracked.accept_lines += &parse_accept_lines(message)?;
    }
    for (name, model_collection) in &life.model.collections {
        let previous = tracked
            .last_histories
            .insert(name.clone(), (model_collection.history(), life.lossy_restore_count));
        let is_contained = previous
            .as_ref()
            .is_none_or(|(previous, _)| model_collection.history().contains(previous));
        // A restore can also lose leaves that are not records. The model does not know these.
        let may_differ =
            !is_contained || previous.is_some_and(|(_, losses)| losses != life.lossy_restore_count);
        match refusals.get(name) {
            None => ensure!(is_contained, "{defence_name} accepts another history of {name}"),
            Some(message) => {
                ensure!(may_differ, "a false alarm of {defence_name} about {name}: {message}");
                tracked.accept_lines += &parse_accept_lines(message)?;
            }
        }
    }
    if refusals.is_empty() {
        life.count_event(defence_name);
        return Ok(());
    }
    life.log_detail(format!(
        "{defence_name} refuses {:?}, and its owner accepts them",
        refusals.keys()
    ));
    life.count_event("another history accepted");
    let refusals = run_inspection(life, defence_index)?;
    ensure!(refusals.is_empty(), "the advice of {defence_name} has not helped: {refusals:?}");
    Ok(())
}

fn run_inspection(life: &mut LifeSimulation, defence_index: usize) -> CheckResult<Refusals> {
    let tracked = &mut life.defences[defence_index];
    let names = life.model.collections.keys().cloned();
    tracked.defence.inspect(&DatabaseView {
        running_db: &*life.running_db,
        collection_names: &names.collect::<Vec<_>>(),
        verifier_keys: &format!("{}\n{}", life.verifier_keys, tracked.accept_lines),
        model: Some(&life.model),
        may_follow_data_loss: std::mem::replace(
            &mut tracked.known_loss_count,
            life.lossy_restore_count,
        ) != life.lossy_restore_count,
        now_us: life.true_time_us,
    })
}

/// The lines `accept ORIGIN` in a message.
fn parse_accept_lines(message: &str) -> CheckResult<String> {
    let is_end = |letter: char| letter.is_whitespace() || "`\"'\\,;".contains(letter);
    let words = message.split("accept ").skip(1).filter_map(|rest| rest.split(is_end).next());
    let origins = words.filter(|word| word.contains('/'));
    let lines: String = origins.flat_map(|origin| ["accept ", origin, "\n"]).collect();
    ensure!(!lines.is_empty(), "the message names no next step: {message}");
    Ok(lines)
}

/// Shows a cheater's database to all defences. Each has seen a record of `name` that this database lacks.
pub fn check_fork_detected(
    life: &mut LifeSimulation,
    cheater_db: &dyn RunningDatabase,
    name: &str,
) -> CheckResult {
    for tracked in &mut life.defences {
        let names = &[name.to_owned()];
        let keys = &format!("{}\n{}", life.verifier_keys, tracked.accept_lines);
        let view = DatabaseView {
            running_db: cheater_db,
            collection_names: names,
            verifier_keys: keys,
            model: None,
            may_follow_data_loss: false,
            now_us: life.true_time_us,
        };
        let refusals = tracked.defence.inspect(&view)?;
        let defence_name = tracked.defence.name();
        ensure!(
            refusals.contains_key(name),
            "{defence_name} does not notice the second history of {name}"
        );
    }
    Ok(())
}
