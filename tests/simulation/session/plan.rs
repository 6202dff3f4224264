//! Predicts the outcome of a step from the model: the log entries and batches, or the refusal.

use std::collections::BTreeSet;
use std::ops::Range;

use blockdb::document::Value;
use blockdb::{Code, Document, Erased, ErasedRevisions, Error};

use crate::simulation::model::{DatabaseModel, ModelCollection, ModelEffect, ModelRecord};
use crate::simulation::script::{ScriptStep, TransactionWrite};

/// The collection that its first write creates.
const DEFAULT_NAME: &str = "default";

/// The predicted outcome of one step.
#[derive(Debug, Default)]
pub struct StepPlan {
    /// Its effects, in log order.
    pub effects: Vec<ModelEffect>,
    /// The error code of the refusal. The effects before it remain.
    pub refusal_code: Option<Code>,
    /// The expected progress reports of an `insert_many`.
    pub batches: Vec<PlannedBatch>,
}

/// One batch of an `insert_many`.
#[derive(Debug)]
pub struct PlannedBatch {
    /// Items processed after this batch, including earlier batches.
    pub processed_total: u64,
    /// Records written by this batch.
    pub written_count: u64,
    /// The effects of the plan that this batch acknowledges.
    pub effect_range: Range<usize>,
}

impl StepPlan {
    fn refused(code: Code) -> Self {
        StepPlan { refusal_code: Some(code), ..StepPlan::default() }
    }

    fn with_effect(effect: ModelEffect) -> Self {
        StepPlan { effects: vec![effect], ..StepPlan::default() }
    }

    /// Returns the predicted outcome of `step` on a database in the state `model`.
    pub fn predict(step: &ScriptStep, model: &DatabaseModel) -> StepPlan {
        match step {
            ScriptStep::Create { name, settings } => {
                if model.collections.contains_key(name) {
                    StepPlan::refused(Code::CollectionExists)
                } else {
                    StepPlan::with_effect(ModelEffect::Create {
                        name: name.clone(),
                        settings: settings.clone(),
                    })
                }
            }
            ScriptStep::Configure { name, settings } => plan_configure(name, settings, model),
            ScriptStep::Drop { name, .. } => {
                if model.collections.contains_key(name) {
                    StepPlan::with_effect(ModelEffect::Drop { name: name.clone() })
                } else {
                    StepPlan::refused(Code::CollectionNotFound)
                }
            }
            ScriptStep::Insert { name, key, body } => {
                plan_collection_write(name, model, |plan, collection| {
                    plan_insert(plan, name, collection, key, body)
                })
            }
            ScriptStep::Put { name, key, body, expected_revision } => {
                plan_collection_write(name, model, |plan, collection| {
                    plan_put(plan, name, collection, key, body, *expected_revision);
                })
            }
            ScriptStep::InsertMany { name, items, batch_size, should_skip_refused } => {
                plan_collection_write(name, model, |plan, collection| {
                    for chunk in items.chunks((*batch_size).max(1)) {
                        if plan.refusal_code.is_none() {
                            plan_insert_batch(plan, name, collection, chunk, *should_skip_refused);
                        }
                    }
                })
            }
            ScriptStep::Transaction { writes, should_roll_back } => {
                plan_transaction(writes, *should_roll_back, model)
            }
            ScriptStep::Erase { name, keys, revisions, .. } => {
                plan_erase(name, keys, *revisions, model)
            }
            _ => StepPlan::default(),
        }
    }

    /// Compares the result of an erasure with the plan. Unless the documents are removed `in_background`, no file has them any more.
    pub fn check_erased(
        &self,
        result: Result<Erased, Error>,
        in_background: bool,
    ) -> Result<Result<(), Error>, String> {
        let erased = match result {
            Ok(erased) => erased,
            Err(error) => return Ok(Err(error)),
        };
        let expected = match self.effects.first() {
            Some(ModelEffect::Erase { records, .. }) => records.len() as u64,
            _ => 0,
        };
        let is_expected = erased.records == expected
            && erased.seq.is_some() == (expected > 0)
            && erased.is_removed != in_background;
        if is_expected {
            Ok(Ok(()))
        } else {
            Err(format!("the answer is {erased:?}, expected were {expected} records"))
        }
    }

    /// Sets the transaction id of the planned records.
    pub fn set_transaction_id(&mut self, id: &str) {
        if let Some(ModelEffect::Transaction { parts }) = self.effects.last_mut() {
            let entries = parts.iter_mut().flat_map(|(_, entries)| entries);
            entries.for_each(|entry| entry.transaction = Some(id.to_owned()));
        }
    }
}

/// Plans each write like a separate call, on top of the earlier ones, and combines the appended records into one
/// effect. Creating the default collection is not part of the transaction and is never rolled back.
fn plan_transaction(
    writes: &[TransactionWrite],
    should_roll_back: bool,
    model: &DatabaseModel,
) -> StepPlan {
    let mut plan = StepPlan::default();
    let mut model = model.clone();
    let mut parts: Vec<(String, Vec<ModelRecord>)> = Vec::new();
    for write in writes {
        let write_plan = StepPlan::predict(&as_single_step(write), &model);
        for effect in write_plan.effects {
            model.apply(&effect);
            match effect {
                ModelEffect::Append { name, entries } => {
                    match parts.iter_mut().find(|(part, _)| *part == name) {
                        Some((_, part)) => part.extend(entries),
                        None => parts.push((name, entries)),
                    }
                }
                created => plan.effects.push(created),
            }
        }
        if write_plan.refusal_code.is_some() {
            plan.refusal_code = write_plan.refusal_code;
            return plan;
        }
    }
    if !should_roll_back && !parts.is_empty() {
        plan.effects.push(ModelEffect::Transaction { parts });
    }
    plan
}

fn as_single_step(write: &TransactionWrite) -> ScriptStep {
    let TransactionWrite { name, key, body, is_put } = write.clone();
    if is_put {
        ScriptStep::Put { name, key, body, expected_revision: None }
    } else {
        ScriptStep::Insert { name, key, body }
    }
}

/// Plans a write to `name`. Only the default collection is created if it is missing.
fn plan_collection_write(
    name: &str,
    model: &DatabaseModel,
    plan_write: impl FnOnce(&mut StepPlan, &ModelCollection),
) -> StepPlan {
    let mut plan = StepPlan::default();
    match model.collections.get(name) {
        Some(collection) => plan_write(&mut plan, collection),
        None if name == DEFAULT_NAME => {
            let create = ModelEffect::Create { name: name.to_owned(), settings: Vec::new() };
            let created = model.with_effects([&create]);
            plan.effects.push(create);
            plan_write(&mut plan, &created.collections[name]);
        }
        None => return StepPlan::refused(Code::CollectionNotFound),
    }
    plan
}

fn plan_configure(name: &str, settings: &[(String, Value)], model: &DatabaseModel) -> StepPlan {
    let Some(collection) = model.collections.get(name) else {
        return StepPlan::refused(Code::CollectionNotFound);
    };
    let effect = ModelEffect::Configure { name: name.to_owned(), settings: settings.to_vec() };
    let after = model.with_effects([&effect]);
    if collection.allows_revisions() && !after.collections[name].allows_revisions() {
        return StepPlan::refused(Code::Unsupported);
    }
    if collection.is_changed_by(settings) {
        StepPlan::with_effect(effect)
    } else {
        StepPlan::default()
    }
}

fn append_effect(name: &str, entries: Vec<ModelRecord>) -> ModelEffect {
    ModelEffect::Append { name: name.to_owned(), entries }
}

fn unacknowledged_record(key: &str, revision: u64, body: &Document) -> ModelRecord {
    let key = key.to_owned();
    let body = body.clone();
    ModelRecord { key, revision, body, ack: None, transaction: None, is_erased: false }
}

/// Plans an erasure. Each key must exist, and records that were erased before are left out.
fn plan_erase(
    name: &str,
    keys: &[String],
    revisions: ErasedRevisions,
    model: &DatabaseModel,
) -> StepPlan {
    let Some(collection) = model.collections.get(name) else {
        return StepPlan::refused(Code::CollectionNotFound);
    };
    let mut records = Vec::new();
    for key in keys.iter().collect::<BTreeSet<_>>() {
        let all: Vec<&ModelRecord> = collection.revisions_of(key).collect();
        let selected: Vec<&ModelRecord> = match revisions {
            ErasedRevisions::One(revision) => {
                all.into_iter().filter(|entry| entry.revision == revision).collect()
            }
            ErasedRevisions::Only if all.len() > 1 => {
                return StepPlan::refused(Code::InvalidArgument);
            }
            ErasedRevisions::Only | ErasedRevisions::All => all,
        };
        if selected.is_empty() {
            return StepPlan::refused(Code::NotFound);
        }
        let readable = selected.into_iter().filter(|entry| !entry.is_erased);
        records.extend(readable.map(|entry| (entry.key.clone(), entry.revision)));
    }
    if records.is_empty() {
        StepPlan::default()
    } else {
        StepPlan::with_effect(ModelEffect::Erase { name: name.to_owned(), records })
    }
}

fn plan_insert(
    plan: &mut StepPlan,
    name: &str,
    collection: &ModelCollection,
    key: &str,
    body: &Document,
) {
    match collection.newest(key) {
        Some(_) => plan.refusal_code = Some(Code::DuplicateKey),
        None => plan.effects.push(append_effect(name, vec![unacknowledged_record(key, 1, body)])),
    }
}

fn plan_put(
    plan: &mut StepPlan,
    name: &str,
    collection: &ModelCollection,
    key: &str,
    body: &Document,
    expected_revision: Option<u64>,
) {
    let newest = collection.newest(key).map_or(0, |entry| entry.revision);
    if !collection.allows_revisions() {
        plan.refusal_code = Some(Code::Unsupported);
    } else if expected_revision.is_some_and(|expect| expect != newest) {
        plan.refusal_code = Some(Code::PreconditionFailed);
    } else {
        plan.effects.push(append_effect(name, vec![unacknowledged_record(key, newest + 1, body)]));
    }
}

fn plan_insert_batch(
    plan: &mut StepPlan,
    name: &str,
    collection: &ModelCollection,
    chunk: &[(String, Document)],
    should_skip_refused: bool,
) {
    let earlier_keys: BTreeSet<&String> = plan
        .effects
        .iter()
        .filter_map(|effect| match effect {
            ModelEffect::Append { entries, .. } => Some(entries.iter().map(|entry| &entry.key)),
            _ => None,
        })
        .flatten()
        .collect();
    let mut seen = BTreeSet::new();
    let mut entries = Vec::new();
    for (key, body) in chunk {
        let is_refused =
            !seen.insert(key) || earlier_keys.contains(key) || collection.newest(key).is_some();
        match (is_refused, should_skip_refused) {
            (false, _) => entries.push(unacknowledged_record(key, 1, body)),
            (true, true) => {}
            (true, false) => {
                plan.refusal_code = Some(Code::DuplicateKey);
                return;
            }
        }
    }
    let first_effect_index = plan.batches.last().map_or(0, |batch| batch.effect_range.end);
    let written = entries.len() as u64;
    if written > 0 {
        plan.effects.push(append_effect(name, entries));
    }
    let processed =
        plan.batches.last().map_or(0, |batch| batch.processed_total) + chunk.len() as u64;
    plan.batches.push(PlannedBatch {
        processed_total: processed,
        written_count: written,
        effect_range: first_effect_index..plan.effects.len(),
    });
}
