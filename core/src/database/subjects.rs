//! Erasing everything about one person. Schemas mark the fields that name the person
//! (`collection/schema/subject.rs`). All live collections are searched, and each logs its own erasures.
//!
//! The call can be repeated at any time, for example after a crash: it then erases what is left. The report is not
//! stored. It follows from the erasure leaves with the same reason, so it is complete after a repetition too.

use std::collections::BTreeSet;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::collection::Status;
use crate::collection::name::is_reserved;
use crate::collection::query::{Filter, Sort};
use crate::collection::schema::subject_paths;
use crate::database::Database;
use crate::database::erase::check_reason;
use crate::document::{Document, Object, Timestamp, Value};
use crate::error::{Code, Error, Result};
use crate::ledger::{Slot, StoredLeaf};
use crate::shard::entry::Actor;
use crate::shard::find::{Query, encoded};
use crate::shard::removal::finish_erasures;
use crate::shard::state::{ShardState, View};
use crate::transaction::{self, Caller, Chosen};

/// Keys whose records one leaf erases.
const KEYS_AT_ONCE: usize = 10_000;

/// What was erased about a person. It does not name the person.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct SubjectReport {
    /// The reason that the erasures name.
    pub reason: String,
    /// When the report was made.
    pub made_at: String,
    /// The collections whose schema marks the subject, in alphabetical order.
    pub collections: Vec<ErasedFrom>,
    /// Collections that were not searched, because no field of their schema is marked with `x-subject`. Dropped
    /// collections whose documents are still in the files follow as `NAME (dropped)`.
    pub not_searched: Vec<String>,
}

/// What was erased from one collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ErasedFrom {
    /// The name of the collection.
    pub collection: String,
    /// The erasures in its log. Each is a leaf that can be proved.
    pub erasures: Vec<ErasureEntry>,
    /// The number of records that a retention rule or a legal hold still protects.
    pub retained: u64,
    /// Whether no file of this node contains the documents any more. Otherwise they are removed in the background.
    pub is_removed: bool,
}

/// One erasure in the log of a collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ErasureEntry {
    /// The position of its leaf.
    pub seq: u64,
    /// Its commit time.
    pub time: String,
    /// The number of erased records.
    pub records: u64,
}

impl SubjectReport {
    /// The number of erased records in all collections.
    pub fn records(&self) -> u64 {
        let erasures = self.collections.iter().flat_map(|collection| &collection.erasures);
        erasures.map(|erasure| erasure.records).sum()
    }
}

impl fmt::Display for SubjectReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Erasure of personal data")?;
        writeln!(f, "Reason:          {}", self.reason)?;
        writeln!(f, "Time of report:  {}", self.made_at)?;
        writeln!(f, "Erased records:  {}", self.records())?;
        for collection in &self.collections {
            let ErasedFrom { collection: name, erasures, retained, is_removed } = collection;
            writeln!(f, "\nCollection {name}")?;
            if erasures.is_empty() {
                writeln!(f, "  nothing erased")?;
            }
            for ErasureEntry { seq, time, records } in erasures {
                writeln!(f, "  {time}  erased records: {records}, by the log entry {seq}")?;
            }
            if *retained > 0 {
                writeln!(
                    f,
                    "  records that a retention rule or a legal hold protects: {retained}"
                )?;
            }
            if !is_removed {
                writeln!(f, "  the documents are still being removed from the files")?;
            }
        }
        if !self.not_searched.is_empty() {
            let names = self.not_searched.join(", ");
            writeln!(
                f,
                "\nNot searched, because they were dropped or no field of the schema names a person: {names}"
            )?;
        }
        Ok(())
    }
}

impl Database {
    /// Erases all records about `subject`: those with this value in a field that the schema of their collection marks
    /// with `x-subject`. Records that a retention rule protects are kept and counted.
    pub fn erase_subject(
        &self,
        subject: &str,
        reason: &str,
        actor: &Actor,
    ) -> Result<SubjectReport> {
        self.check_writable()?;
        check_reason(reason)?;
        if subject.is_empty() {
            return Err(Error::invalid("the subject is empty"));
        }
        let reason = reason.trim();
        let state = self.shard.readers().after_all_prepared()?;
        let mut report = SubjectReport { reason: reason.to_owned(), ..SubjectReport::default() };
        let mut marked = Vec::new();
        // All schemas are checked before anything is erased.
        for (name, id) in state.names.iter().filter(|(name, _)| !is_reserved(name)) {
            let Some(view) = state.live(*id) else { continue };
            let schema = view.descriptor.schema.as_ref();
            let paths = schema.map(|schema| subject_paths(&schema.source)).transpose();
            match paths.map_err(|error| error.note(format!("collection {name:?}")))? {
                Some(paths) if !paths.is_empty() => marked.push((view, about(&paths, subject)?)),
                _ => report.not_searched.push(name.clone()),
            }
        }
        report.not_searched.extend(dropped(&state));
        for (view, filter) in marked {
            let retained = self.erase_matching(view, &filter, reason, actor)?;
            let is_removed = match finish_erasures(&self.shard, view.core.id) {
                // The damaged file is reported by `verify`.
                Err(error) if error.code() == Code::Corrupt => false,
                removed => removed?,
            };
            report.collections.push(ErasedFrom {
                collection: view.descriptor.name.clone(),
                erasures: erasures_for(view, reason)?,
                retained,
                is_removed,
            });
        }
        report.made_at = Timestamp::from_micros(self.shard.env.times.now_us()).to_string();
        Ok(report)
    }

    /// Erases the matching revisions of all keys. Returns the number of those that had to be kept.
    fn erase_matching(
        &self,
        view: &View,
        filter: &Filter,
        reason: &str,
        actor: &Actor,
    ) -> Result<u64> {
        let keys = matching_keys(view, filter)?;
        let mut retained = 0;
        for keys in keys.chunks(KEYS_AT_ONCE) {
            let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
            let caller = Caller { actor: actor.clone(), ..Caller::default() };
            let (chosen, locks) = (Chosen::Matching(filter), &self.locks);
            let logged =
                transaction::erase(&self.shard, locks, view, &keys, chosen, reason, caller)?;
            retained += logged.retained;
        }
        Ok(retained)
    }
}

/// The dropped collections that still have their documents, as the report names them. Their logs are closed, so they
/// cannot get an erasure.
fn dropped(state: &ShardState) -> BTreeSet<String> {
    let descriptors = state.collections.values().map(|view| &view.descriptor);
    let dropped = descriptors.filter(|descriptor| descriptor.status == Status::Dropped);
    dropped.map(|descriptor| format!("{} (dropped)", descriptor.name)).collect()
}

/// The condition that one of the fields `paths` is `subject`.
fn about(paths: &[String], subject: &str) -> Result<Filter> {
    let mut values = vec![Value::String(subject.to_owned())];
    // "007" and "+7" are not the number 7, which can identify another person.
    let number = subject.parse::<i64>().ok().filter(|number| number.to_string() == subject);
    values.extend(number.map(Value::Int));
    let condition = |path: &String| {
        let mut is_in = Object::new();
        is_in.insert("$in", Value::Array(values.clone()));
        let mut condition = Object::new();
        condition.insert(path.as_str(), Value::Object(is_in));
        Value::Object(condition)
    };
    let mut filter = Object::new();
    filter.insert("$or", Value::Array(paths.iter().map(condition).collect()));
    Filter::parse(&filter)
}

/// The keys with a matching revision.
fn matching_keys(view: &View, filter: &Filter) -> Result<Vec<String>> {
    let key = |leaf: &StoredLeaf| {
        let key = leaf.key.as_deref().unwrap_or_default();
        String::from_utf8_lossy(key).into_owned()
    };
    if !view.descriptor.settings.revisions {
        let query =
            Query { filter: filter.clone(), sort: Sort::default(), limit: None, after_seq: None };
        return view.find(&query)?.map(|leaf| leaf.map(|leaf| key(&leaf))).collect();
    }
    // Queries find only the newest revisions.
    let mut keys = BTreeSet::new();
    for leaf in view.leaves(0) {
        let leaf = leaf?;
        if leaf.key.is_some()
            && let Slot::Live { body, .. } = &leaf.slot
            && filter.check(&encoded(&leaf, &Document::from_trusted(body.clone()))?)?
        {
            keys.insert(key(&leaf));
        }
    }
    Ok(keys.into_iter().collect())
}

/// The erasures of a collection that name `reason`.
fn erasures_for(view: &View, reason: &str) -> Result<Vec<ErasureEntry>> {
    let mut entries = Vec::new();
    for leaf in &view.core.erasures.load_full().leaves {
        let erasure = view.core.erasure_at(leaf.seq)?;
        if erasure.reason == reason {
            let time = Timestamp::from_micros(view.core.read_leaf(leaf.seq)?.time_us).to_string();
            entries.push(ErasureEntry { seq: leaf.seq, time, records: erasure.records });
        }
    }
    Ok(entries)
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests;
