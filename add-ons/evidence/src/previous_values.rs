//! Shows a proven revision of a followed row together with the values that it has replaced. A followed row
//! is one of a PostgreSQL table whose changes a follower captures.

use std::collections::BTreeMap;

use blockdb::proof::answer::followed::{
    CHANGE_METADATA_FIELD, COMMIT_TIME_FIELD, MIGRATED_COLUMNS_FIELD, changed_columns,
    unknown_columns,
};
use blockdb::{Collection, Document, Object, Record, Result, Value};

use crate::CheckedEvidence;
use crate::reader::completeness::Completeness;

/// Turns the filter of a `period` into one of PostgreSQL's commits, if the collection follows a table.
pub fn to_source_time_filter(collection: &Collection, period: Document) -> Result<Document> {
    match period.try_to_object()?.remove("$time") {
        Some(range) if collection.describe()?.settings.is_followed() => {
            Document::from_value(&Object::from_iter([(COMMIT_TIME_FIELD, range)]))
        }
        _ => Ok(period),
    }
}

/// The record with the earlier values of its changed columns in `_change.before`, and with all those that a migration can have
/// changed in `_change.migrated`, and with those that cannot be compared in `_change.unknown`.
pub fn with_previous_values(record: Record, previous: Option<&Document>) -> Result<Record> {
    let Some(previous) = previous.map(Document::try_to_object).transpose()? else {
        return Ok(record);
    };
    let mut row = record.document.try_to_object()?;
    let changed = changed_columns(&previous, &row);
    let before: Object =
        changed.iter().filter_map(|it| Some((it.name, it.before?.clone()))).collect();
    let migrated: Vec<String> =
        changed.iter().filter(|it| it.is_migrated).map(|it| it.name.to_owned()).collect();
    let unknown = Vec::from_iter(unknown_columns(&previous, &row).into_iter().map(str::to_owned));
    if let Some(Value::Object(change)) = row.get_mut(CHANGE_METADATA_FIELD) {
        change.extend((!before.is_empty()).then_some(("before", before)));
        change.extend((!migrated.is_empty()).then_some((MIGRATED_COLUMNS_FIELD, migrated)));
        change.extend((!unknown.is_empty()).then_some(("unknown", unknown)));
    }
    Ok(Record { document: Document::from_value(&row)?, ..record })
}

impl CheckedEvidence {
    /// For a period of a followed table, the documents that its records replace, by the positions of these records. Erased ones are missing.
    pub fn previous_documents(&self) -> Result<Option<BTreeMap<u64, Document>>> {
        let Completeness::ByLogPeriod(verdict) = &self.findings.completeness else {
            return Ok(None);
        };
        if !verdict.period.uses_source_times() {
            return Ok(None);
        }
        let mut documents = verdict.period.earlier.clone();
        documents.extend(
            self.findings.records.iter().map(|it| (it.record.seq, it.record.document.clone())),
        );
        let mut replaced = BTreeMap::new();
        for receipt in &self.receipts {
            let leaf =
                blockdb::proof::Leaf::decode(&blockdb::proof::Receipt::decode(receipt)?.leaf)?;
            replaced
                .extend(leaf.prev_seq.and_then(|seq| Some((leaf.seq, documents.remove(&seq)?))));
        }
        Ok(Some(replaced))
    }
}
