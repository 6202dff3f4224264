//! Predicts the outcome of a step from the model: the log entries and batches, or the refusal.

use std::collections::BTreeSet;
use std::ops::Range;

use blockdb::document::Value;
use blockdb::{Code, Document, Erased, ErasedRevisions, Error};

use crate::simulation::model::{Effect, Entry, Model, ModelCollection};
use crate::simulation::script::{Step, TransactionWrite};

/// The collection that its first write creates.
const DEFAULT_NAME: &str = "default";

/// The predicted outcome of one step.
#[derive(Debug, Default)]
pub struct Plan {
    /// Its effects, in log order.
    pub effects: Vec<Effect>,
    /// The error code of the refusal. The effects before it remain.
    pub refusal: Option<Code>,
    /// The expected progress reports of an `insert_many`.
    pub batches: Vec<Batch>,
}

/// One batch of an `insert_many`.
#[derive(Debug)]
pub struct Batch {
    /// Items processed after this batch, including earlier batches.
    pub dealt_with: u64,
    /// Records written by this batch.
    pub written: u64,
    /// The effects of the plan that this batch acknowledges.
    pub effects: Range<usize>,
}

impl Plan {
    fn refused(code: Code) -> Self {
        Plan { refusal: Some(code), ..Plan::default() }
    }

    fn of_one(effect: Effect) -> Self {
        Plan { effects: vec![effect], ..Plan::default() }
    }

    /// Returns the predicted outcome of `step` on a database in the state `model`.
    pub fn of(step: &Step, model: &Model) -> Plan {
        match step {
            Step::Create { name, settings } => match model.collections.contains_key(name) {
                true => Plan::refused(Code::CollectionExists),
                false => {
                    Plan::of_one(Effect::Create { name: name.clone(), settings: settings.clone() })
                }
            },
            Step::Configure { name, settings } => configure(name, settings, model),
            Step::Drop { name, .. } => match model.collections.contains_key(name) {
                true => Plan::of_one(Effect::Drop { name: name.clone() }),
                false => Plan::refused(Code::CollectionNotFound),
            },
            Step::Insert { name, key, body } => {
                write(name, model, |plan, collection| insert(plan, name, collection, key, body))
            }
            Step::Put { name, key, body, expect } => write(name, model, |plan, collection| {
                put(plan, name, collection, (key, body), *expect);
            }),
            Step::InsertMany { name, items, batch, skip } => {
                write(name, model, |plan, collection| {
                    for chunk in items.chunks((*batch).max(1)) {
                        if plan.refusal.is_none() {
                            insert_batch(plan, name, collection, chunk, *skip);
                        }
                    }
                })
            }
            Step::Transaction { writes, rolls_back } => transaction(writes, *rolls_back, model),
            Step::Erase { name, keys, revisions, .. } => erase(name, keys, *revisions, model),
            _ => Plan::default(),
        }
    }

    /// Compares the result of an erasure with the plan. Unless the documents are removed `later`, no file has them any more.
    pub fn check_erased(
        &self,
        answer: Result<Erased, Error>,
        later: bool,
    ) -> Result<Result<(), Error>, String> {
        let erased = match answer {
            Ok(erased) => erased,
            Err(error) => return Ok(Err(error)),
        };
        let expected = match self.effects.first() {
            Some(Effect::Erase { records, .. }) => records.len() as u64,
            _ => 0,
        };
        let is_right = erased.records == expected
            && erased.seq.is_some() == (expected > 0)
            && erased.is_removed != later;
        match is_right {
            true => Ok(Ok(())),
            false => Err(format!("the answer is {erased:?}, expected were {expected} records")),
        }
    }

    /// Sets the transaction id of the planned records.
    pub fn come_with(&mut self, id: &str) {
        if let Some(Effect::Transaction { parts }) = self.effects.last_mut() {
            let entries = parts.iter_mut().flat_map(|(_, entries)| entries);
            entries.for_each(|entry| entry.transaction = Some(id.to_owned()));
        }
    }
}

/// Plans each write like a separate call, on top of the earlier ones, and combines the appended records into one
/// effect. Creating the default collection is not part of the transaction and is never rolled back.
fn transaction(writes: &[TransactionWrite], rolls_back: bool, model: &Model) -> Plan {
    let mut plan = Plan::default();
    let mut model = model.clone();
    let mut parts: Vec<(String, Vec<Entry>)> = Vec::new();
    for write in writes {
        let one = Plan::of(&alone(write), &model);
        for effect in one.effects {
            model.apply(&effect);
            match effect {
                Effect::Append { name, entries } => {
                    match parts.iter_mut().find(|(part, _)| *part == name) {
                        Some((_, part)) => part.extend(entries),
                        None => parts.push((name, entries)),
                    }
                }
                made => plan.effects.push(made),
            }
        }
        if one.refusal.is_some() {
            plan.refusal = one.refusal;
            return plan;
        }
    }
    if !rolls_back && !parts.is_empty() {
        plan.effects.push(Effect::Transaction { parts });
    }
    plan
}

fn alone(write: &TransactionWrite) -> Step {
    let TransactionWrite { name, key, body, put } = write.clone();
    if put { Step::Put { name, key, body, expect: None } } else { Step::Insert { name, key, body } }
}

/// Plans a write to `name`. Only the default collection is created if it is missing.
fn write(name: &str, model: &Model, act: impl FnOnce(&mut Plan, &ModelCollection)) -> Plan {
    let mut plan = Plan::default();
    match model.collections.get(name) {
        Some(collection) => act(&mut plan, collection),
        None if name == DEFAULT_NAME => {
            let create = Effect::Create { name: name.to_owned(), settings: Vec::new() };
            let made = model.with([&create]);
            plan.effects.push(create);
            act(&mut plan, &made.collections[name]);
        }
        None => return Plan::refused(Code::CollectionNotFound),
    }
    plan
}

fn configure(name: &str, settings: &[(String, Value)], model: &Model) -> Plan {
    let Some(collection) = model.collections.get(name) else {
        return Plan::refused(Code::CollectionNotFound);
    };
    let effect = Effect::Configure { name: name.to_owned(), settings: settings.to_vec() };
    let after = model.with([&effect]);
    if collection.revisions() && !after.collections[name].revisions() {
        return Plan::refused(Code::Unsupported);
    }
    if collection.changed_by(settings) { Plan::of_one(effect) } else { Plan::default() }
}

fn append(name: &str, entries: Vec<Entry>) -> Effect {
    Effect::Append { name: name.to_owned(), entries }
}

fn entry(key: &str, revision: u64, body: &Document) -> Entry {
    let key = key.to_owned();
    let body = body.clone();
    Entry { key, revision, body, receipt: None, transaction: None, is_erased: false }
}

/// Plans an erasure. Each key must exist, and records that were erased before are left out.
fn erase(name: &str, keys: &[String], revisions: ErasedRevisions, model: &Model) -> Plan {
    let Some(collection) = model.collections.get(name) else {
        return Plan::refused(Code::CollectionNotFound);
    };
    let mut records = Vec::new();
    for key in keys.iter().collect::<BTreeSet<_>>() {
        let all: Vec<&Entry> = collection.revisions_of(key).collect();
        let chosen: Vec<&Entry> = match revisions {
            ErasedRevisions::One(revision) => {
                all.into_iter().filter(|entry| entry.revision == revision).collect()
            }
            ErasedRevisions::Only if all.len() > 1 => return Plan::refused(Code::InvalidArgument),
            ErasedRevisions::Only | ErasedRevisions::All => all,
        };
        if chosen.is_empty() {
            return Plan::refused(Code::NotFound);
        }
        let readable = chosen.into_iter().filter(|entry| !entry.is_erased);
        records.extend(readable.map(|entry| (entry.key.clone(), entry.revision)));
    }
    match records.is_empty() {
        true => Plan::default(),
        false => Plan::of_one(Effect::Erase { name: name.to_owned(), records }),
    }
}

fn insert(plan: &mut Plan, name: &str, collection: &ModelCollection, key: &str, body: &Document) {
    match collection.newest(key) {
        Some(_) => plan.refusal = Some(Code::DuplicateKey),
        None => plan.effects.push(append(name, vec![entry(key, 1, body)])),
    }
}

fn put(
    plan: &mut Plan,
    name: &str,
    collection: &ModelCollection,
    (key, body): (&str, &Document),
    expect: Option<u64>,
) {
    let newest = collection.newest(key).map_or(0, |entry| entry.revision);
    if !collection.revisions() {
        plan.refusal = Some(Code::Unsupported);
    } else if expect.is_some_and(|expect| expect != newest) {
        plan.refusal = Some(Code::PreconditionFailed);
    } else {
        plan.effects.push(append(name, vec![entry(key, newest + 1, body)]));
    }
}

fn insert_batch(
    plan: &mut Plan,
    name: &str,
    collection: &ModelCollection,
    chunk: &[(String, Document)],
    skip: bool,
) {
    let earlier: BTreeSet<&String> = plan
        .effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::Append { entries, .. } => Some(entries.iter().map(|entry| &entry.key)),
            _ => None,
        })
        .flatten()
        .collect();
    let mut seen = BTreeSet::new();
    let mut entries = Vec::new();
    for (key, body) in chunk {
        let refused =
            !seen.insert(key) || earlier.contains(key) || collection.newest(key).is_some();
        match (refused, skip) {
            (false, _) => entries.push(entry(key, 1, body)),
            (true, true) => {}
            (true, false) => {
                plan.refusal = Some(Code::DuplicateKey);
                return;
            }
        }
    }
    let begin = plan.batches.last().map_or(0, |batch| batch.effects.end);
    let written = entries.len() as u64;
    if written > 0 {
        plan.effects.push(append(name, entries));
    }
    let dealt_with = plan.batches.last().map_or(0, |batch| batch.dealt_with) + chunk.len() as u64;
    plan.batches.push(Batch { dealt_with, written, effects: begin..plan.effects.len() });
}
