//! The report of an erasure by person: what was erased, and what stays.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::schedule::BackupDelivery;
use crate::erasure::records::describe_unconfirmed_nodes;
use crate::sorting::SizeOptimizedSort;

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
    /// collections whose documents are still in the files follow as `NAME (dropped)`. Damaged leaves and versions of a
    /// schema that cannot be read are listed in the same form.
    pub not_searched: Vec<String>,
    /// `erased` if no record names the person any more. `partly_retained` or `retained` if rules protect some or all of
    /// them. `not_found` if no record has matched. `repeated` if none has matched, but earlier erasures have this reason.
    /// `incomplete` if damaged leaves could not be searched.
    #[serde(default)]
    #[schemars(with = "String")]
    pub outcome: SubjectOutcome,
    /// Whether the call has only counted. The report then describes what an erasure would do.
    #[serde(default)]
    pub is_dry_run: bool,
    /// The number of records about the person that this call has found, including the protected ones.
    #[serde(default)]
    pub found: u64,
    /// The number of revisions that do not name the person, but that this call has erased too, because they precede an
    /// erased revision of a personal key.
    #[serde(default)]
    pub earlier_revisions: u64,
    /// The collections to which the search was limited, by the arguments or by the rights of the caller. Empty for all.
    #[serde(default)]
    pub on: Vec<String>,
    /// The nodes of a cluster that have not confirmed that the erased documents have left their files.
    #[serde(default)]
    pub unconfirmed_nodes: Vec<u64>,
    /// The collections with damaged leaves, which could not be searched.
    #[serde(default)]
    pub damaged_collections: Vec<String>,
    /// What the backup has of the erasures. Missing without scheduled backups, or if nothing was erased.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupDelivery>,
}

/// The result of an erasure by person in one word.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SubjectOutcome {
    /// The server is older, and does not report it.
    #[default]
    Unknown,
    /// No record names the person any more.
    Erased,
    /// Some records are erased, and rules protect the others.
    PartlyRetained,
    /// Rules protect all records.
    Retained,
    /// No record has matched, but earlier erasures have the same reason.
    Repeated,
    /// No record has matched.
    NotFound,
    /// Damaged leaves could not be searched, and may be about the person.
    Incomplete,
}

/// What was erased from one collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ErasedFrom {
    /// The name of the collection.
    pub collection: String,
    /// The erasures in its log. Each is a leaf that can be proved.
    pub erasures: Vec<ErasureEntry>,
    /// The number of records that a retention rule or a legal hold still protects. They are erased when the rule ends.
    pub retained: u64,
    /// Whether no file contains the documents any more, in a cluster on any node. Otherwise they are removed in the background.
    pub is_removed: bool,
    /// In a dry run, the number of records that would be erased.
    #[serde(default)]
    pub erasable: u64,
    /// When the minimum age ends for the last protected record. Missing if only legal holds protect records.
    #[serde(default)]
    pub retained_until: Option<String>,
    /// The number of revisions that stay because they do not name the person, although another revision of their key does
    /// or did. They can contain an earlier address of the person, or be about another person.
    #[serde(default)]
    pub other_revisions: u64,
    /// The first 100 keys of these revisions, except for keys that contain the subject. Empty if the caller may not read
    /// the collection.
    #[serde(default)]
    pub other_revision_keys: Vec<String>,
    /// The number of records that stay because they contain the subject in another letter case.
    #[serde(default)]
    pub other_case: u64,
    /// The number of records that stay because they have the subject only in their key, or as a part of a marked field.
    #[serde(default)]
    pub mentions: u64,
    /// The number of keys that name the person and stay in the log, because the collection does not have personal keys.
    #[serde(default)]
    pub lasting_keys: u64,
    /// The number of revisions of a followed table that stay, and name the person as their author.
    #[serde(default)]
    pub authored: u64,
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

    /// In a dry run, the number of records that would be erased in all collections.
    pub fn erasable(&self) -> u64 {
        self.collections.iter().map(|collection| collection.erasable).sum()
    }

    /// The number of records that rules protect in all collections.
    pub fn retained(&self) -> u64 {
        self.collections.iter().map(|collection| collection.retained).sum()
    }

    /// The collections with damaged leaves, which could not be searched.
    pub fn damaged(&self) -> Vec<&str> {
        self.damaged_collections.iter().map(String::as_str).collect()
    }

    /// Adds the report of one group of a cluster.
    #[doc(hidden)]
    pub fn add(&mut self, part: SubjectReport) {
        self.collections.extend(part.collections);
        self.collections.size_optimized_sort_by(|a, b| a.collection.cmp(&b.collection));
        self.not_searched.extend(part.not_searched);
        self.not_searched.size_optimized_sort();
        self.damaged_collections.extend(part.damaged_collections);
        self.damaged_collections.size_optimized_sort();
        self.unconfirmed_nodes.extend(part.unconfirmed_nodes);
        self.unconfirmed_nodes.sort_unstable();
        self.unconfirmed_nodes.dedup();
        // One pending erasure makes the whole report pending.
        self.backup =
            self.backup.take().into_iter().chain(part.backup).max_by_key(|it| it.pending.is_some());
        self.found += part.found;
        self.earlier_revisions += part.earlier_revisions;
        self.made_at = std::mem::take(&mut self.made_at).max(part.made_at);
        self.reason = part.reason;
        self.on = part.on;
        self.is_dry_run = part.is_dry_run;
        self.set_outcome();
    }

    /// Sets the outcome from the numbers.
    pub(super) fn set_outcome(&mut self) {
        self.outcome = match (self.found, self.records() + self.erasable(), self.retained()) {
            _ if !self.damaged().is_empty() => SubjectOutcome::Incomplete,
            (0, 0, 0) => SubjectOutcome::NotFound,
            (0, _, 0) => SubjectOutcome::Repeated,
            (_, _, 0) => SubjectOutcome::Erased,
            (_, 0, _) => SubjectOutcome::Retained,
            _ => SubjectOutcome::PartlyRetained,
        };
    }
}

impl fmt::Display for SubjectReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.is_dry_run {
            true => writeln!(f, "Preview of an erasure of personal data")?,
            false => writeln!(f, "Erasure of personal data")?,
        }
        if !self.reason.is_empty() {
            writeln!(f, "Reason:          {}", self.reason)?;
        }
        writeln!(f, "Time of report:  {}", self.made_at)?;
        if !self.on.is_empty() {
            writeln!(f, "Searched only:   {}", self.on.join(", "))?;
        }
        match self.is_dry_run {
            true => writeln!(f, "Would erase:     {}", self.erasable())?,
            false => writeln!(f, "Erased records:  {}", self.records())?,
        }
        if self.earlier_revisions > 0 {
            let count = self.earlier_revisions;
            writeln!(
                f,
                "Among them, earlier revisions of personal keys that do not name the person: {count}"
            )?;
        }
        for collection in &self.collections {
            collection.write_section(f, self.is_dry_run)?;
            if self.damaged().contains(&collection.collection.as_str()) {
                writeln!(f, "  not complete: damaged leaves may be about the person")?;
            } else if !collection.is_removed && !self.is_dry_run {
                writeln!(f, "  the documents are still being removed from the files")?;
            }
        }
        if !self.unconfirmed_nodes.is_empty() {
            writeln!(f, "\nNot complete: {}", describe_unconfirmed_nodes(&self.unconfirmed_nodes))?;
        }
        if let Some(backup) = &self.backup {
            writeln!(f, "\nBackup: {backup}.")?;
        } else if !self.is_dry_run && self.records() > 0 {
            writeln!(
                f,
                "\nEach backup keeps its copies of the documents until its next run, also those of archived ones."
            )?;
        }
        if !self.not_searched.is_empty() {
            let names = self.not_searched.join(", ");
            writeln!(
                f,
                "\nNot searched, because no field of the schema names a person, or for the cause in parentheses: {names}"
            )?;
        }
        Ok(())
    }
}

impl ErasedFrom {
    fn write_section(&self, f: &mut fmt::Formatter<'_>, is_dry_run: bool) -> fmt::Result {
        writeln!(f, "\nCollection {}", self.collection)?;
        if is_dry_run {
            writeln!(f, "  records that would be erased: {}", self.erasable)?;
        } else if self.erasures.is_empty() {
            writeln!(f, "  nothing erased")?;
        }
        for ErasureEntry { seq, time, records } in &self.erasures {
            writeln!(f, "  {time}  erased records: {records}, by the log entry {seq}")?;
        }
        if self.retained > 0 {
            let count = self.retained;
            writeln!(f, "  records that a retention rule or a legal hold protects: {count}")?;
            let verb = if is_dry_run { "would be" } else { "are" };
            writeln!(
                f,
                "    they {verb} erased automatically when no rule protects them any more"
            )?;
        }
        if let Some(time) = &self.retained_until {
            writeln!(f, "    the minimum age of the last one ends at {time}")?;
        }
        if self.other_revisions > 0 {
            let count = self.other_revisions;
            writeln!(
                f,
                "  other revisions of the same keys, which do not name the person and stay: {count}"
            )?;
        }
        if !self.other_revision_keys.is_empty() {
            writeln!(f, "    keys: {:?}", self.other_revision_keys)?;
        }
        if self.other_case > 0 {
            let count = self.other_case;
            writeln!(
                f,
                "  records with the identifier in another letter case, which stay: {count}"
            )?;
        }
        if self.mentions > 0 {
            let count = self.mentions;
            writeln!(
                f,
                "  records with the identifier in their key or within a marked field, which stay: {count}"
            )?;
        }
        if self.authored > 0 {
            let count = self.authored;
            writeln!(
                f,
                "  revisions that name the person as their author in _change.user, which stay: {count}"
            )?;
        }
        if self.lasting_keys > 0 {
            let count = self.lasting_keys;
            writeln!(
                f,
                "  keys that name the person and stay, because they are not personal keys: {count}"
            )?;
        }
        Ok(())
    }
}
