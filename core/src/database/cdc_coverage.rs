//! Change data capture from PostgreSQL. Assigns a collection to the *follower* that copies a table into it, and finds
//! the times that its history covers. The *journal* is a collection of the follower. It has the beginning, the
//! migrations and the time that the follower has reached. The gaps are a record of the followed collection itself.

use crate::collection::Descriptor;
use crate::database::Database;
use crate::database::admin::refuse_system;
use crate::database::handle::GroupHandle;
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Result};
use crate::host::{non_blocking, supervision};
use crate::proof::LeafKind;
use crate::proof::answer::LogFacts;
use crate::proof::answer::followed::{
    Coverage, CoverageWarning, Gap, POSITION_KEY, coverage_key, is_journal_name,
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
        refuse_system(name, "followed")?;
        let id = self.shard.snapshot().by_name(name)?.descriptor.id;
        let key =
            if name == journal { POSITION_KEY.to_owned() } else { coverage_key(&id.to_string()) };
        let is_listed = is_journal_name(journal)
            && self.group_handle().journal_record(journal, &key)?.is_some();

        let admin_op = AdminOp::begin_for_request(&self.shard, actor)?;
        let view = self.shard.snapshot().by_name(name)?.clone();
        match view.descriptor.journal.as_deref() {
            Some(owner) if owner == journal => return Ok(()),
            None if is_listed && (name == journal || view.descriptor.settings.is_followed()) => {}
            _ => {
                return Err(Error::invalid(format!(
                    "collection {name:?} does not belong to the follower with the journal {journal:?}"
                )));
            }
        }
        let _gate = view.collection.collection_lock.write();
        self.shard.prepared_barrier().check_none_prepared(view.collection.id, name)?;
        let journal = Some(journal.to_owned());
        let body = LogFacts { journal: journal.clone(), ..LogFacts::default() }.to_document()?;
        let descriptor = Descriptor { journal, ..Descriptor::clone(&view.descriptor) };
        admin_op.commit_descriptor(&descriptor, Some((LeafKind::Settings, &body)))
    }

    /// Refuses to drop a journal before the collections that it has in this group.
    pub(super) fn refuse_needed_journal(&self, name: &str) -> Result<()> {
        let state = self.shard.snapshot();
        if !state.by_name(name)?.descriptor.is_journal() {
            return Ok(());
        }
        let mut live =
            state.names.values().filter_map(|id| state.live(*id)).map(|view| &view.descriptor);
        let Some(dependent) =
            live.find(|it| it.journal.as_deref() == Some(name) && !it.is_journal())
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

    /// The warnings about the states from `first` to `last`. `None` means the beginning of the history, and the
    /// present. They hold for each read that begins after this call.
    pub fn coverage_warnings(
        &self,
        name: &str,
        first: Option<Timestamp>,
        last: Option<Timestamp>,
    ) -> Result<Vec<Warning>> {
        let Some(coverage) = self.coverage(name)? else { return Ok(Vec::new()) };
        let mut caveats = coverage.doubts(first, last);
        if last.is_none()
            && coverage.lags(Timestamp::from_micros(self.shard.env.commit_clock.now_us()))
        {
            caveats.push(CoverageWarning::Behind(coverage.until));
        }
        let view = self.shard.snapshot().by_name(name)?.clone();
        let has_ended = matches!(caveats.last(), Some(CoverageWarning::Behind(_)))
            && self
                .group_handle()
                .recorded_coverage(&view.descriptor)?
                .is_some_and(|it| it.until.is_some());
        for time in first.into_iter().chain(last.filter(|_| last != first)) {
            caveats.extend(self.undated_erasure(&view, time)?.map(CoverageWarning::Erased));
        }
        caveats.dedup();
        let warning = |caveat| match caveat {
            CoverageWarning::Behind(Some(end)) if has_ended => Warning::after_history(end, name),
            caveat => Warning::for_incomplete_history(caveat, name),
        };
        Ok(caveats.into_iter().map(warning).collect())
    }

    /// An erased revision that the state at `time` lacks, although PostgreSQL may have committed it before.
    fn undated_erasure(&self, view: &CollectionView, time: Timestamp) -> Result<Option<u64>> {
        let erasures = view.collection.erasures_for_table();
        if erasures.leaves.is_empty() {
            return Ok(None);
        }
        let undated = view.undated_seqs_at(time)?;
        let Some(seq) = erasures.positions.within(undated.start, undated.end).first() else {
            return Ok(None);
        };
        // The commit is later if the follower had passed that time before it stored the revision.
        let state = self.shard.snapshot();
        if let Some(Ok(journal)) = view.descriptor.journal.as_ref().map(|name| state.by_name(name))
        {
            let journal_then = journal
                .clone()
                .truncated_to(journal.seq_at_time(view.collection.read_leaf(seq)?.time_us)?);
            if follower_time(read_document(&journal_then, POSITION_KEY)?)? >= Some(time) {
                return Ok(None);
            }
        }
        Ok(Some(seq))
    }
}

impl GroupHandle<'_> {
    /// See [`Database::coverage`].
    pub fn coverage(self, name: &str) -> Result<Option<Coverage>> {
        self.check_open()?;
        let descriptor = self.shard.current().by_name(name)?.descriptor.clone();
        if !descriptor.settings.is_followed() {
            return Ok(None);
        }
        non_blocking::check_may_block()?;
        let mut coverage = Coverage {
            since: Some(Timestamp::from_micros(descriptor.created_us)),
            ..Coverage::default()
        };
        let mut until = None;
        if let Some(journal) = &descriptor.journal {
            // The position is read first, because a follower records each doubt before its position passes it.
            until = follower_time(self.journal_record(journal, POSITION_KEY)?)?;
            match self.recorded_coverage(&descriptor)? {
                Some(recorded) => coverage = recorded,
                // The journal is lost, so nothing shows that the history is complete.
                None => coverage.gaps.push(Gap { since: None, until: None }),
            }
        }
        let view = self.shard.prepared_barrier().resolved_view(name, ReadScope::Collection)?;
        coverage.gaps.extend(view.gaps()?.into_iter().flat_map(|(_, gaps)| gaps));
        // The journal's record has an end only if the table is not followed any more.
        coverage.until = match coverage.until.or(until) {
            None => view.last_source_commit()?,
            known => known,
        };
        Ok(Some(coverage))
    }

    /// The part of a collection's coverage that its journal records.
    fn recorded_coverage(self, descriptor: &Descriptor) -> Result<Option<Coverage>> {
        let Some(journal) = &descriptor.journal else { return Ok(None) };
        let record = self.journal_record(journal, &coverage_key(&descriptor.id.to_string()))?;
        Ok(record.and_then(|it| Coverage::of_object(&it.to_object())))
    }

    /// The newest document of a key in a journal, which can be in another group.
    fn journal_record(self, journal: &str, key: &str) -> Result<Option<Document>> {
        let result = match (
            self.shard.prepared_barrier().resolved_view(journal, ReadScope::Key(key.as_bytes())),
            self.other_groups(),
        ) {
            (Err(error), Some(other_groups)) if error.code() == Code::NotLeader => {
                supervision::release_cpu();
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
fn follower_time(position: Option<Document>) -> Result<Option<Timestamp>> {
    let Some(position) = position else { return Ok(None) };
    let has_coverage = position.get("has_coverage")? == Some(true.into());
    Ok(position
        .get("checked_us")?
        .and_then(|it| it.as_i64())
        .filter(|_| has_coverage)
        .map(Timestamp::from_micros))
}
