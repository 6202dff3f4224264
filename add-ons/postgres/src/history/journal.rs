//! The journal: the collection in which a follower keeps its position, its tables, and events such as gaps.
//!
//! Every write of a follower is one transaction that also puts the next revision of the position. So changes and position
//! are stored together, and a follower that has missed a write of another one cannot commit.

use std::collections::{BTreeMap, BTreeSet};

use blockdb::proof::answer::followed::{JOURNAL_POSITION_KEY as POSITION, JOURNAL_SOURCE_KEY};
use blockdb::unstable::collections::erasure_fence_key;
use blockdb::{
    Code, CollectionOptions, Db, Document, Error, Object, OperationList, Record, Result, Timestamp,
    TransactionOptions, Value,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::followed_table::{FollowedTable, RowSyncState};
use super::revision::PendingRevision;
use super::unindexed_values::ProvableIndexes;
use super::{coverage, gap_periods, target_collection};
use crate::exclusion_patterns::Exclusion;
use crate::lsn::Lsn;
use crate::settings::{Settings, TableName};
use crate::source::table::Table;
use crate::source::timeline::Timeline;

/// The largest batch must not expire on a slow disk.
const COMMIT_TIMEOUT_MS: u64 = 300_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct StreamPosition {
    /// All transactions that were committed before it are stored. `None` while there is no slot.
    pub lsn: Option<Lsn>,
    /// A large transaction of which only the beginning is stored.
    pub partial: Option<PartialTransaction>,
    /// PostgreSQL's time of the last commit before `lsn`, in microseconds since 1970.
    #[serde(default)]
    pub time_us: Option<i64>,
    /// The position of that commit.
    #[serde(rename = "commit", default)]
    pub commit_lsn: Option<Lsn>,
    /// PostgreSQL's time up to which all commits are stored, and no migration has escaped the follower.
    #[serde(rename = "checked_us", default)]
    pub caught_up_us: Option<i64>,
    /// Whether the journal has the coverage of each collection. A follower of an earlier version drops this field.
    #[serde(default)]
    pub has_coverage: bool,
}

impl StreamPosition {
    /// The position after the slot is gone. The history still covers what it did.
    pub fn without_slot(self) -> StreamPosition {
        StreamPosition {
            caught_up_us: self.caught_up_us,
            has_coverage: self.has_coverage,
            ..StreamPosition::default()
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct PartialTransaction {
    /// PostgreSQL's transaction id.
    pub transaction: u32,
    /// The position of its commit.
    pub lsn: Lsn,
    /// The number of its changes that are stored.
    pub changes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct SourceState {
    /// See [`ServerInfo::identity`](crate::source::server::ServerInfo::identity).
    pub identity: String,
    /// The publication's OID, and the transaction that last changed it. `None` after it was removed on request.
    pub publication: Option<(u32, String)>,
    /// The last entry with a collection is its present table.
    pub tables: Vec<FollowedTable>,
    /// The timelines that lead to the position.
    #[serde(default)]
    pub timelines: Vec<Timeline>,
    /// The tables and schemas of the settings.
    #[serde(default)]
    pub listed: BTreeSet<String>,
    /// The exclusions of all runs.
    #[serde(default)]
    pub exclusions: BTreeSet<Exclusion>,
    /// The names and OIDs of the tables that are excluded from their schemas.
    #[serde(rename = "skipped", default)]
    pub excluded_tables: BTreeSet<(TableName, u32)>,
    /// The last definitions of these tables, also of dropped ones, because a copy can outlive its original.
    #[serde(default)]
    pub excluded_definitions: Vec<Table>,
    /// The OIDs of the tables that have looked like copies, each with its original. Later migrations do not change this.
    #[serde(rename = "twins", default)]
    pub suspected_copies: BTreeSet<(u32, String)>,
    /// The listed tables that cannot be followed now, with the reasons.
    #[serde(default)]
    pub unfollowed: BTreeMap<String, String>,
}

/// How far the copy of a table has come.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct CopyCursor {
    /// The position at which its copy began.
    #[serde(rename = "copy")]
    pub copy_start_lsn: Lsn,
    /// The columns of the last key, in the order of the index.
    #[serde(rename = "after")]
    pub last_key: Option<Vec<String>>,
    pub rows: u64,
    pub revisions: u64,
    /// The number of these revisions that only add values which the history has listed as missing.
    #[serde(default)]
    pub completions: u64,
}

impl SourceState {
    /// The tables that are followed now.
    pub fn active_tables(&self) -> impl Iterator<Item = &FollowedTable> {
        self.tables.iter().filter(|followed| followed.publication_entry_oid.is_some())
    }

    pub fn active_table_names(&self) -> Vec<TableName> {
        self.active_tables().map(|followed| followed.table.name.clone()).collect()
    }

    /// The tables and schemas as the settings name them. Earlier versions stored only the tables.
    pub fn listed_names(&self) -> BTreeSet<String> {
        match self.listed.is_empty() {
            true => self.active_table_names().iter().map(ToString::to_string).collect(),
            false => self.listed.clone(),
        }
    }

    /// Whether a column or a table is left out that `exclusion` names. Earlier versions stored only these.
    pub fn is_exclusion_applied(&self, exclusion: &Exclusion) -> bool {
        match &exclusion.column {
            Some(column) => self.tables.iter().any(|it| {
                it.has_or_had_name(&exclusion.table) && it.excluded_names.contains(column)
            }),
            None => self.excluded_tables.iter().any(|(name, _)| *name == exclusion.table),
        }
    }

    /// The present entry of each collection.
    pub fn newest_table_per_collection(&self) -> Vec<&FollowedTable> {
        let mut collections = BTreeSet::new();
        self.tables.iter().rev().filter(|entry| collections.insert(&entry.collection)).collect()
    }

    pub fn needs_copy(&self) -> bool {
        self.active_tables().any(|followed| followed.sync_state != RowSyncState::Current)
    }

    /// The index of the table that stores the changes of the relation `oid`.
    pub fn table_index_for_oid(&self, oid: u32) -> Option<usize> {
        let candidates = self.tables.iter().enumerate();
        let candidates = candidates
            .filter(|(_, f)| f.table.oid == oid && f.sync_state != RowSyncState::NotCopied);
        candidates
            .max_by_key(|(_, followed)| followed.publication_entry_oid.is_some())
            .map(|(index, _)| index)
    }
}

/// A record for auditors: something that the revisions of rows do not show.
pub(crate) struct JournalEvent(Object);

impl JournalEvent {
    pub fn new(kind: &str) -> JournalEvent {
        JournalEvent(Object::new()).with_field("event", kind)
    }

    pub fn for_table(kind: &str, followed: &FollowedTable) -> JournalEvent {
        let event = JournalEvent::new(kind).with_field("table", followed.table.name.to_string());
        event.with_field("collection", followed.collection.as_str())
    }

    /// Changes of the table after `since` may be missing.
    pub fn gap(followed: &FollowedTable, reason: &str, since: Option<Timestamp>) -> JournalEvent {
        JournalEvent::for_table("gap", followed)
            .with_field("reason", reason)
            .with_field("since", since)
    }

    pub fn with_field(mut self, name: &str, value: impl Into<Value>) -> JournalEvent {
        self.0.insert(name, value);
        self
    }
}

pub(crate) fn string_array(strings: impl IntoIterator<Item = String>) -> Value {
    Value::Array(strings.into_iter().map(Value::String).collect())
}

fn cursor_key(followed: &FollowedTable) -> String {
    format!("copy.{}", followed.collection)
}

pub(crate) struct Journal<'a> {
    pub db: &'a Db,
    pub name: String,
    /// The revision of the position; 0 if the journal is new.
    position_revision: u64,
    pub position: StreamPosition,
    pub source: SourceState,
    /// The notes about fields whose values an index has refused, and whether each was reported.
    index_notes: BTreeMap<String, bool>,
}

impl<'a> Journal<'a> {
    pub fn load(db: &'a Db, name: String) -> Result<Self> {
        let (position, source, index_notes) = Default::default();
        let mut journal = Journal { db, name, position_revision: 0, position, source, index_notes };
        if target_collection::describe_collection(db, &journal.name)?
            .is_none_or(|info| info.records == 0)
        {
            return Ok(journal);
        }
        // The first commit has both records. If another one comes between these reads, the position's revision is outdated.
        let position = journal.get_record(POSITION)?;
        journal.position_revision = position.revision;
        journal.position = journal.deserialize(&position.document)?;
        journal.source = journal.deserialize(&journal.get_record(JOURNAL_SOURCE_KEY)?.document)?;
        Ok(journal)
    }

    /// The settings with an address that passes over a former primary, which can return with its outdated rows.
    /// With `resync`, an address of a single server accepts it. In a list, the right primary may only be down.
    pub fn settings_with_min_timeline(
        db: &Db,
        settings: &Settings,
        resync: bool,
    ) -> Result<Settings> {
        let source = Journal::load(db, settings.journal_name())?.source;
        let mut settings = settings.clone();
        let system_identifier =
            source.identity.split('/').next().and_then(|text| text.parse().ok());
        let timeline = source.timelines.last().map(|it| it.id).filter(|id| *id > 1);
        let is_explicit_server = resync && settings.address.servers().count() == 1;
        settings.address.system_id_and_min_timeline =
            system_identifier.zip(timeline).filter(|_| !is_explicit_server);
        Ok(settings)
    }

    fn get_record(&self, key: &str) -> Result<Record> {
        let found = match self.db.collection(&self.name).get(key) {
            Err(error) if error.code() == Code::Erased => None,
            found => found?,
        };
        found.ok_or_else(|| {
            self.not_a_journal_error(&format!("the record {key} is missing or erased"))
        })
    }

    fn deserialize<T: DeserializeOwned>(&self, document: &Document) -> Result<T> {
        document.deserialize().map_err(|error| self.not_a_journal_error(&error.detail()))
    }

    fn not_a_journal_error(&self, cause: &dyn std::fmt::Display) -> Error {
        let detail = format!(
            "the collection {} is not the journal of a follower: {cause}; begin a new history with another --prefix",
            self.name
        );
        Error::new(Code::PreconditionFailed, detail)
    }

    pub fn is_new(&self) -> bool {
        self.position_revision == 0
    }

    /// Creates the collection if it is missing.
    pub fn create(&self) -> Result<()> {
        let options = CollectionOptions::new().revisions(true).if_not_exists(true);
        self.db.create_collection(&self.name, options).map(drop)
    }

    /// The stored progress of the running copy of a table.
    pub fn cursor(&self, followed: &FollowedTable, copy_start_lsn: Lsn) -> Result<CopyCursor> {
        let found =
            self.db.collection(&self.name).get_many(&[&cursor_key(followed)])?.pop().flatten();
        let cursor: Option<CopyCursor> =
            found.map(|record| self.deserialize(&record.document)).transpose()?;
        Ok(cursor
            .filter(|it| it.copy_start_lsn == copy_start_lsn)
            .unwrap_or(CopyCursor { copy_start_lsn, ..CopyCursor::default() }))
    }

    /// The time up to which the history is complete. With a `fork`, later positions do not count, because the promoted server lacks them.
    pub fn complete_until(&self, fork_lsn: Option<Lsn>) -> Result<Option<Timestamp>> {
        // The search doubles its steps backwards, and then halves the interval. Each position that counts gives a safe result.
        let mut found = None;
        let mut low = 0;
        let mut high = self.position_revision + 1;
        let mut step = 1;
        while high - low > 1 {
            let probe = high - step.min((high - low) / 2);
            let position: StreamPosition =
                match self.db.collection(&self.name).get_revision(POSITION, probe) {
                    Err(error) if error.code() == Code::Erased => StreamPosition::default(),
                    record => record?
                        .map(|it| self.deserialize(&it.document))
                        .transpose()?
                        .unwrap_or_default(),
                };
            if position.lsn.is_some_and(|lsn| fork_lsn.is_none_or(|fork| lsn <= fork)) {
                found = position.caught_up_us.or(position.time_us);
                low = probe;
            } else {
                high = probe;
                step *= 2;
            }
        }
        Ok(found.map(Timestamp::from_micros))
    }

    /// Commits revisions together with the position after them, and with the progress of the copy of a table.
    pub fn store_revisions(
        &mut self,
        mut revisions: Vec<PendingRevision>,
        position: StreamPosition,
        cursor: Option<(usize, &CopyCursor)>,
    ) -> Result<()> {
        loop {
            let mut writes = OperationList::default();
            let tables = &self.source.tables;
            let mut fences = BTreeMap::new();
            for PendingRevision {
                table_index,
                key,
                document,
                expected_revision,
                erasure_fence_size,
            } in &revisions
            {
                writes.put(
                    &tables[*table_index].collection,
                    key,
                    document.clone(),
                    *expected_revision,
                );
                // The first revision of a table has seen the fewest erasures.
                fences.entry(*table_index).or_insert(*erasure_fence_size);
            }
            for (table, erasure_fence_size) in fences {
                writes.get(&tables[table].collection, &erasure_fence_key(erasure_fence_size));
            }
            // The journal is never erased, so it must not have a personal key.
            if let Some((table, cursor)) =
                cursor.filter(|(index, _)| !tables[*index].has_personal_keys)
            {
                let key = cursor_key(&tables[table]);
                writes.put(&self.name, &key, Document::from_serialize(cursor)?, None);
            }
            let error = match self.commit(writes, position) {
                Err(error) if !error.code().retryable() => error,
                outcome => return outcome,
            };
            if !self.move_values_refused_by_indexes(&mut revisions)? {
                return Err(error
                    .note("the changes stay in the slot; correct this, and start follow again"));
            }
        }
    }

    /// Returns whether there were any.
    fn move_values_refused_by_indexes(
        &mut self,
        revisions: &mut [PendingRevision],
    ) -> Result<bool> {
        let mut has_moved = false;
        for table in revisions.iter().map(|it| it.table_index).collect::<BTreeSet<_>>() {
            let collection = &self.source.tables[table].collection;
            let indexes = ProvableIndexes::read(self.db, collection)?;
            for revision in revisions.iter_mut().filter(|it| it.table_index == table) {
                for path in indexes.move_refused_values(&mut revision.document)? {
                    let note = format!(
                        "a provable index of {collection} cannot hold a value of {path}. Such values are stored in \
                         _change.unindexed, and those of columns have a hash in _change.hashed. Queries and sums see null"
                    );
                    self.index_notes.entry(note).or_insert(false);
                    has_moved = true;
                }
            }
        }
        Ok(has_moved)
    }

    /// The notes that [`Journal::store_revisions`] has added since the last call.
    pub fn take_new_notes(&mut self) -> impl Iterator<Item = &str> {
        self.index_notes.iter_mut().filter_map(|(note, is_reported)| {
            (!std::mem::replace(is_reported, true)).then_some(&**note)
        })
    }

    fn commit(&mut self, mut writes: OperationList, position: StreamPosition) -> Result<()> {
        writes.put(
            &self.name,
            POSITION,
            Document::from_serialize(&position)?,
            Some(self.position_revision),
        );
        let options = TransactionOptions { timeout_ms: COMMIT_TIMEOUT_MS, ..Default::default() };
        self.db.run(&writes, options).map_err(|error| match error.code() {
            Code::PreconditionFailed => {
                Error::new(Code::Conflict, "another follower or --resync has changed the journal")
            }
            // The next session reads the changes again, and knows the erasure.
            Code::Erased => Error::new(Code::Conflict, error.detail()),
            _ => error,
        })?;
        (self.position_revision, self.position) = (self.position_revision + 1, position);
        Ok(())
    }

    /// Changes the entry of one table, and commits it with the events that `change` returns.
    pub fn amend_table(
        &mut self,
        table_index: usize,
        change: impl FnOnce(&mut FollowedTable) -> Vec<JournalEvent>,
    ) -> Result<()> {
        let mut source = self.source.clone();
        let events = change(&mut source.tables[table_index]);
        if source == self.source {
            Ok(())
        } else {
            self.commit_source(source, self.position, events)
        }
    }

    /// Commits a new description of the source, and the events that explain it.
    pub fn commit_source(
        &mut self,
        source: SourceState,
        position: StreamPosition,
        events: Vec<JournalEvent>,
    ) -> Result<()> {
        let mut writes = OperationList::default();
        let lsn = self.position.lsn.or(position.lsn).map(|lsn| lsn.to_string());
        let mut events: Vec<Object> =
            events.into_iter().map(|it| it.with_field("lsn", lsn.clone()).0).collect();
        if position.has_coverage {
            coverage::update_coverage(self, &source, &mut events, &mut writes)?;
        }
        for event in &events {
            writes.insert(&self.name, Document::from_value(event)?);
        }
        if !self.is_new() && self.source.listed.is_empty() && !source.listed.is_empty() {
            events.splice(..0, gap_periods::legacy_events(&self.db.collection(&self.name))?);
        }
        gap_periods::update_gaps(self.db, &events, &mut writes)?;
        if source != self.source {
            writes.put(&self.name, JOURNAL_SOURCE_KEY, Document::from_serialize(&source)?, None);
        }
        if !writes.is_empty() || position != self.position {
            self.commit(writes, position)?;
        }
        self.source = source;
        Ok(())
    }
}
