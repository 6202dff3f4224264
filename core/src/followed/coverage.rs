//! Assigns a collection to its follower, and finds the times that its history covers. The journal has the beginning,
//! the migrations and the time that the follower has reached. The gaps are a record of the followed collection itself.

use crate::collection::CollectionDescriptor;
use crate::database::Database;
use crate::database::admin::check_not_reserved;
use crate::database::handle::GroupHandle;
use crate::document::{Document, Timestamp, Value};
use crate::error::{Code, Error, Result};
use crate::host::{non_blocking, supervision};
use crate::proof::LeafKind;
use crate::proof::answer::LogFacts;
use crate::proof::answer::followed::{
    Coverage, CoverageWarning, GAPS_FIELD, Gap, JOURNAL_POSITION_KEY, JOURNAL_SOURCE_KEY,
    coverage_key, is_journal_name,
};
use crate::query::Warning;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::entry::Actor;
use crate::shard::state::CollectionView;
use crate::shard::two_phase::ReadScope;

impl Database {
    /// Lets only the follower with this `journal` write to the collection, for ever. A leaf tells auditors from where
    /// this holds.
    pub fn assign_to_follower(&self, name: &str, journal: &str, actor: &Actor) -> Result<()> {
        self.check_writable()?;
        check_not_reserved(name, "followed")?;
        let id = self.shard.snapshot().by_name(name)?.descriptor.id;
        let key = if name == journal {
            JOURNAL_POSITION_KEY.to_owned()
        } else {
            coverage_key(&id.to_string())
        };
        let is_in_journal = is_journal_name(journal)
            && self.group_handle().journal_record(journal, &key)?.is_some();

        let admin_op = AdminOp::begin_for_request(&self.shard, actor)?;
        let view = self.shard.snapshot().by_name(name)?.clone();
        match view.descriptor.follower_journal.as_deref() {
            Some(owner) if owner == journal => return Ok(()),
            None if is_in_journal
                && (name == journal || view.descriptor.settings.is_followed()) => {}
            _ => {
                return Err(Error::invalid(format!(
                    "collection {name:?} does not belong to the follower with the journal {journal:?}"
                )));
            }
        }
        let _collection_guard = view.collection.collection_lock.write();
        self.shard.prepared_txn_barrier().check_none_prepared(view.collection.id, name)?;
        let journal = Some(journal.to_owned());
        let body = LogFacts { journal: journal.clone(), ..LogFacts::default() }.to_document()?;
        let descriptor = CollectionDescriptor {
            follower_journal: journal,
            ..CollectionDescriptor::clone(&view.descriptor)
        };
        admin_op.commit_descriptor(&descriptor, Some((LeafKind::Settings, &body)))
    }

    /// Refuses to drop a journal before the collections that it has in this group.
    pub(crate) fn check_journal_not_needed(&self, name: &str) -> Result<()> {
        let state = self.shard.snapshot();
        if !state.by_name(name)?.descriptor.is_journal() {
            return Ok(());
        }
        let mut live_descriptors = state
            .ids_by_name
            .values()
            .filter_map(|id| state.live_view(*id))
            .map(|view| &view.descriptor);
        let Some(dependent) = live_descriptors
            .find(|it| it.follower_journal.as_deref() == Some(name) && !it.is_journal())
        else {
            return Ok(());
        };
        let detail = format!(
            "{name} is the journal that shows what the history in {} covers; drop the collections of its tables first",
            dependent.name
        );
        Err(Error::new(Code::PreconditionFailed, detail))
    }

    /// What the history in a collection covers. `None` unless it has the revisions of a table.
    pub fn coverage(&self, name: &str) -> Result<Option<Coverage>> {
        self.group_handle().coverage(name)
    }

    /// The warnings about the states from `from_time` to `to_time`. `None` means the beginning of the history, and the
    /// present. They hold for each read that begins after this call.
    pub fn coverage_warnings(
        &self,
        name: &str,
        from_time: Option<Timestamp>,
        to_time: Option<Timestamp>,
    ) -> Result<Vec<Warning>> {
        let Some(coverage) = self.coverage(name)? else { return Ok(Vec::new()) };
        let mut coverage_warnings = coverage.warnings_between(from_time, to_time);
        if to_time.is_none()
            && coverage.is_lagging_at(Timestamp::from_micros(self.shard.env.commit_clock.now_us()))
        {
            coverage_warnings.push(CoverageWarning::Behind(coverage.until));
        }
        let view = self.shard.snapshot().by_name(name)?.clone();
        let has_ended = matches!(coverage_warnings.last(), Some(CoverageWarning::Behind(_)))
            && self
                .group_handle()
                .recorded_coverage(&view.descriptor)?
                .is_some_and(|it| it.until.is_some());
        for time in from_time.into_iter().chain(to_time.filter(|_| to_time != from_time)) {
            coverage_warnings
                .extend(self.find_undated_erasure(&view, time)?.map(CoverageWarning::Erased));
        }
        coverage_warnings.dedup();
        let to_warning = |coverage_warning| match coverage_warning {
            CoverageWarning::Behind(Some(end)) if has_ended => {
                Warning::for_time_after_history_end(end, name)
            }
            coverage_warning => Warning::for_incomplete_history(coverage_warning, name),
        };
        Ok(coverage_warnings.into_iter().map(to_warning).collect())
    }

    /// An erased revision that the state at `time` lacks, although PostgreSQL may have committed it before.
    fn find_undated_erasure(&self, view: &CollectionView, time: Timestamp) -> Result<Option<u64>> {
        let erasures = view.collection.erasures_including_pending();
        if erasures.leaves.is_empty() {
            return Ok(None);
        }
        let undated_seqs = view.seqs_not_known_later_than(time)?;
        let Some(seq) =
            erasures.positions.restricted_to(undated_seqs.start, undated_seqs.end).first()
        else {
            return Ok(None);
        };
        // The commit is later if the follower had passed that time before it stored the revision.
        let state = self.shard.snapshot();
        if let Some(Ok(journal)) =
            view.descriptor.follower_journal.as_ref().map(|name| state.by_name(name))
        {
            let journal_at_write_time = journal.clone().truncated_to(
                journal.seq_at_time(view.collection.read_leaf_without_body(seq)?.time_us)?,
            );
            if follower_position_time(read_document(&journal_at_write_time, JOURNAL_POSITION_KEY)?)?
                >= Some(time)
            {
                return Ok(None);
            }
        }
        Ok(Some(seq))
    }
}

impl Warning {
    /// The warning that the history in the collection `name` may not cover the requested period.
    fn for_incomplete_history(cause: CoverageWarning, name: &str) -> Warning {
        Warning {
            since: cause.period().since.map(|it| it.to_string()),
            until: cause.period().until.map(|it| it.to_string()),
            ..Warning::new(cause.code(), GAPS_FIELD, cause.message_for(name))
        }
    }

    /// The warning about a time after the `end` of a history that no follower continues.
    fn for_time_after_history_end(end: Timestamp, name: &str) -> Warning {
        let message = format!(
            "the table of {name} was dropped or is not followed any more; its history covers no time after {end}"
        );
        Warning {
            since: Some(end.to_string()),
            ..Warning::new("after_history", GAPS_FIELD, message)
        }
    }
}

impl GroupHandle<'_> {
    /// See [`Database::coverage`].
    pub fn coverage(self, name: &str) -> Result<Option<Coverage>> {
        self.check_open()?;
        let descriptor = self.shard.current_state().by_name(name)?.descriptor.clone();
        if !descriptor.settings.is_followed() {
            return Ok(None);
        }
        non_blocking::check_may_block()?;
        let mut coverage = Coverage {
            since: Some(Timestamp::from_micros(descriptor.created_us)),
            ..Coverage::default()
        };
        let mut until = None;
        if let Some(journal) = &descriptor.follower_journal {
            // The position is read first, because a follower records each gap before its position passes it.
            until = follower_position_time(self.journal_record(journal, JOURNAL_POSITION_KEY)?)?;
            match self.recorded_coverage(&descriptor)? {
                Some(recorded) => coverage = recorded,
                // The journal is lost, so nothing shows that the history is complete.
                None => coverage.gaps.push(Gap { since: None, until: None }),
            }
        }
        let view = self
            .shard
            .prepared_txn_barrier()
            .view_after_prepared_resolved(name, ReadScope::Collection)?;
        coverage.gaps.extend(view.latest_gaps_record()?.into_iter().flat_map(|(_, gaps)| gaps));
        // The journal's record has an end only if the table is not followed any more.
        coverage.until = match coverage.until.or(until) {
            None => view.last_source_commit_time()?,
            known_until => known_until,
        };
        Ok(Some(coverage))
    }

    /// The old and the new name of each column that was renamed in the table of a followed collection.
    pub(crate) fn column_renames(
        self,
        descriptor: &CollectionDescriptor,
    ) -> Result<Vec<[String; 2]>> {
        let Some(journal) = &descriptor.follower_journal else { return Ok(Vec::new()) };
        let Some(source) = self.journal_record(journal, JOURNAL_SOURCE_KEY)? else {
            return Ok(Vec::new());
        };
        let source = source.try_to_object()?;
        let id = Value::from(descriptor.id.to_string());
        let tables = source.get("tables").and_then(Value::as_array).unwrap_or_default().iter();
        let tables =
            tables.filter_map(Value::as_object).filter(|it| it.get("collection_id") == Some(&id));
        let pairs = tables.filter_map(|it| it.get("renames")?.as_array()).flatten();
        let to_names = |pair: &Value| match pair.as_array()? {
            [Value::String(old), Value::String(new)] => Some([old.clone(), new.clone()]),
            _ => None,
        };
        Ok(pairs.filter_map(to_names).collect())
    }

    /// The part of a collection's coverage that its journal records.
    fn recorded_coverage(self, descriptor: &CollectionDescriptor) -> Result<Option<Coverage>> {
        let Some(journal) = &descriptor.follower_journal else { return Ok(None) };
        let record = self.journal_record(journal, &coverage_key(&descriptor.id.to_string()))?;
        Ok(record.and_then(|it| Coverage::from_object(&it.to_object())))
    }

    /// The newest document of a key in a journal, which can be in another group.
    fn journal_record(self, journal: &str, key: &str) -> Result<Option<Document>> {
        let result = match (
            self.shard
                .prepared_txn_barrier()
                .view_after_prepared_resolved(journal, ReadScope::Key(key.as_bytes())),
            self.other_groups(),
        ) {
            (Err(error), Some(other_groups)) if error.code() == Code::NotLeader => {
                supervision::release_cpu_permit();
                other_groups.read_document(journal, key)
            }
            (view, _) => view.and_then(|view| read_document(&view, key)),
        };
        match result {
            Err(error) if error.code() == Code::CollectionNotFound => Ok(None),
            result => result,
        }
    }
}

fn read_document(view: &CollectionView, key: &str) -> Result<Option<Document>> {
    Ok(view.get(key.as_bytes(), None)?.and_then(|leaf| leaf.record_document()))
}

/// The time that a `position` has reached. That of an earlier follower does not count, because it does not record
/// which tables it has left.
fn follower_position_time(position: Option<Document>) -> Result<Option<Timestamp>> {
    let Some(position) = position else { return Ok(None) };
    let has_coverage = position.get("has_coverage")? == Some(true.into());
    Ok(position
        .get("checked_us")?
        .and_then(|it| it.as_i64())
        .filter(|_| has_coverage)
        .map(Timestamp::from_micros))
}
