//! The states in the tail that a run keeps. A database with several groups can only be restored to a state, because each group
//! has its own clock.

use super::BackupRun;
use crate::backup::direct::catalog::{BackupCatalog, CatalogStateEntry, StateObject};
use crate::backup::direct::objects::ObjectUnpacker;
use crate::backup::direct::tail::Tail;
use crate::backup::snapshot::{BackupSnapshot, SourceCollection};
use crate::disk::damage::none_if_corrupt;
use crate::error::Result;

/// The newest state of `catalog`, if it is intact and complete, and ends where the logs of the catalog end.
/// The progress of an interrupted run has no such state.
pub(super) fn read_start_of_tail(
    catalog: &BackupCatalog,
    unpacker: &ObjectUnpacker<'_>,
) -> Result<Option<StateObject>> {
    let is_usable = |StateObject { snapshot, .. }: &StateObject| {
        let ends_with_log = |(_, source): &(u32, SourceCollection)| {
            catalog
                .logs
                .get(&source.descriptor.id)
                .is_some_and(|log| log.source.progress() == source.progress())
        };
        snapshot.partial.is_none()
            && snapshot.collections.len() == catalog.logs.len()
            && snapshot.collections.iter().all(ends_with_log)
    };
    Ok(none_if_corrupt(catalog.read_newest_state(unpacker))?.filter(is_usable))
}

impl BackupRun<'_> {
    /// Chooses the states of `tail`, which continues `start`.
    pub(super) fn choose_states_of_tail(&mut self, tail: &Tail, start: StateObject) -> Result<()> {
        self.has_new_removals = tail.first_removal_us.is_some();
        let until_us = tail.first_removal_us.map_or(i64::MAX, |time_us| time_us - 1);
        self.state_before_removals = Some(tail.state_until(start.clone(), until_us));
        if !self.attempt.request.skipped_groups.is_empty() {
            // It has the last writes of the lost groups.
            self.list_state(&tail.state_until(start, i64::MAX))?;
        }
        Ok(())
    }

    /// Keeps the last state before the removals that this run has found, until they are carried out.
    pub(super) fn keep_state_before_removals(&mut self, snapshot: &BackupSnapshot) -> Result<()> {
        let is_needed =
            self.has_new_removals && snapshot.collections.iter().any(|(group, _)| *group != 0);
        let state = self.state_before_removals.take().filter(|_| is_needed);
        if let Some(state) = state.filter(|it| !self.catalog.is_kept(it.snapshot.time_us)) {
            self.list_state(&state)?;
            self.catalog.undo_times_us.push(state.snapshot.time_us);
        }
        Ok(())
    }

    /// Lists `state` in place of the interim one.
    fn list_state(&mut self, state: &StateObject) -> Result<()> {
        let entry = CatalogStateEntry::new(&state.snapshot, self.upload_object(state)?);
        if let Some(interim_us) = self.catalog.interim_us.take() {
            self.catalog.states.remove(&interim_us);
        }
        self.catalog.states.insert(state.snapshot.time_us, entry);
        Ok(())
    }
}
