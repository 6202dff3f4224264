//! Restores a direct backup. `fetch.rs` turns its pieces into a backup folder, and the ordinary restore continues from
//! there. This file chooses the *state*: the snapshot to restore.

use std::cell::Cell;
use std::path::Path;

use super::BackupBucket;
use super::catalog::{BackupCatalog, snapshot_digest};
use super::fetch::{BackupFetch, FetchedBackup};
use crate::backup::earlier_states::no_state_error;
use crate::backup::restore::{RestoreReport, RestoreScope};
use crate::backup::snapshot::BackupSnapshot;
use crate::database::Options;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::shard::state::directory::PendingRestore;

impl Options {
    /// Lets a restore to a time bring back the documents that were erased or purged after this time (default no). The backups
    /// of a server have them for a day. Revocations stay in force.
    pub fn undo_removals(mut self, undoes_removals: bool) -> Self {
        self.undoes_removals = undoes_removals;
        self
    }

    /// [`Options::restore_to_blocks_or_time`] for the direct backup in `bucket`. It is fetched into the new folder `folder`, which
    /// the caller removes.
    #[doc(hidden)]
    pub fn restore_direct(
        &self,
        bucket: &dyn BackupBucket,
        folder: &Path,
        dir: &Path,
        last_blocks: &[(&str, u64)],
        time: Option<Timestamp>,
    ) -> Result<RestoreReport> {
        self.check_restore(dir, last_blocks, time)?;
        let point_in_time = match time.filter(|_| self.restore_cluster_node_count.is_none()) {
            Some(time) => self.fetch_point_in_time(bucket, folder, dir, time)?,
            None => None,
        };
        let FetchedBackup { source, state, stored_state_us, removal_us, tail_damage } =
            point_in_time.map_or_else(|| self.fetch_state(bucket, folder, time), Ok)?;
        let scope = self.restore_cluster_node_count.map_or(RestoreScope::SingleGroup, |nodes| {
            RestoreScope::RootGroup(PendingRestore {
                backup: bucket.address().to_owned(),
                group: 0,
                time_us: state.time_us,
                sha256: snapshot_digest(&state),
                running_nodes_min: nodes,
                has_erasures: self.erasure_file.is_some(),
            })
        });
        let restored_us = source.target_restart_point.last_time_us;
        let report = self.restore_source(source, dir, last_blocks, &scope)?;
        let mut report =
            RestoreReport { stored_state_us, ..report }.warn_if_older(restored_us, time);
        report
            .since
            .extend(removal_us.filter(|_| time.is_some()).map(|it| self.describe_removals(it)));
        match tail_damage {
            None => Ok(report),
            Some(error) => Err(error.note(format!(
                "the database in {} was restored to {} and can be used, but it lacks the writes, erasures and revocations from this \
                 object on",
                dir.display(),
                report.time
            ))),
        }
    }

    /// A sentence about the removals that wait in the backup, the first of them until `removal_us`.
    fn describe_removals(&self, removal_us: i64) -> String {
        if self.undoes_removals {
            return "warning: the erasures and purges after this time are undone, unless their documents have left the backup. Repeat those that were wanted".to_owned();
        }
        format!(
            "the backup keeps recently erased and purged documents at least until {}. If they were removed by mistake after this \
             time, a restore with --undo-removals brings them back",
            Timestamp::from_micros(removal_us)
        )
    }

    /// Fetches the last state until `time`, or the newest one.
    fn fetch_state<'a>(
        &self,
        bucket: &dyn BackupBucket,
        folder: &'a Path,
        time: Option<Timestamp>,
    ) -> Result<FetchedBackup<'a>> {
        let address = bucket.address();
        let until = time.unwrap_or(Timestamp::from_micros(i64::MAX));
        let choose_state = |catalog: &BackupCatalog| {
            let chosen = catalog.states.range(..=until.micros()).next_back();
            chosen.map(|(time_us, _)| *time_us).ok_or_else(|| match catalog.states.keys().next() {
                Some(first_us) => no_state_error(Path::new(address), until, *first_us),
                None => Error::corrupt(Path::new(address), 0, "the catalog has no state"),
            })
        };
        let check_state = |catalog: &BackupCatalog, state: &BackupSnapshot| {
            let complete_us = catalog.last_complete_time_us(state.time_us);
            self.check_partial_state_accepted(state.partial.as_ref(), state.time_us, complete_us)?;
            if self.restore_cluster_node_count.is_some()
                && state.other_group_descriptors().is_empty()
            {
                return Err(Error::invalid(format!(
                    "the backup in {address} has no collections in shards; restore it without --nodes"
                )));
            }
            Ok(())
        };
        let fetch = BackupFetch {
            options: self,
            bucket,
            group: self.restore_cluster_node_count.map(|_| 0),
            until_us: until.micros(),
            choose_state: &choose_state,
            check_state: &check_state,
            cancel: &|| Ok(()),
        };
        fetch.run(folder)
    }

    /// Fetches the logs of the first state after `time`, and returns their state at this time. Returns `None` if a
    /// stored state has to be restored instead. A later fetch into `folder` continues this one.
    fn fetch_point_in_time<'a>(
        &self,
        bucket: &dyn BackupBucket,
        folder: &'a Path,
        dir: &Path,
        time: Timestamp,
    ) -> Result<Option<FetchedBackup<'a>>> {
        let needs_stored_state = Cell::new(false);
        let choose_state =
            |catalog: &BackupCatalog| match catalog.states.range(time.micros()..).next() {
                Some((time_us, state)) if *time_us > time.micros() && !state.is_partial => {
                    Ok(*time_us)
                }
                _ => {
                    needs_stored_state.set(true);
                    Err(Error::new(Code::NotFound, "no later state has this moment"))
                }
            };
        let fetch = BackupFetch {
            options: self,
            bucket,
            group: None,
            until_us: time.micros(),
            choose_state: &choose_state,
            check_state: &|_, _| Ok(()),
            cancel: &|| Ok(()),
        };
        let mut fetched = match fetch.run(folder) {
            Err(_) if needs_stored_state.get() => return Ok(None),
            fetched => fetched?,
        };
        let Some(target) = fetched.source.restart_point_at(self, dir, time)? else {
            return Ok(None);
        };
        fetched.source.target_restart_point = target;
        Ok(Some(fetched))
    }

    /// Restores the group of these options, which is not group 0, into `dir`. Its logs get `generation`. The backup is
    /// fetched into the new folder `folder`, which the caller removes.
    #[cfg(all(feature = "cluster", feature = "client"))]
    pub(crate) fn restore_group(
        &self,
        bucket: &dyn BackupBucket,
        (folder, dir): (&Path, &Path),
        pending_restore: &PendingRestore,
        generation: u64,
        cancel: &dyn crate::host::cancel::Cancellation,
    ) -> Result<RestoreReport> {
        let replaced_error = || {
            let detail = format!(
                "the backup in {} no longer has the state of {}, from which group 0 was restored; restore the cluster again. If its \
                 original still runs, name a state of `backup --verify` with --at",
                pending_restore.backup,
                Timestamp::from_micros(pending_restore.time_us)
            );
            Error::new(Code::NotFound, detail)
        };
        let choose_state = |catalog: &BackupCatalog| {
            let is_retained = catalog.states.contains_key(&pending_restore.time_us);
            is_retained.then_some(pending_restore.time_us).ok_or_else(replaced_error)
        };
        let check_state = |_: &BackupCatalog, state: &BackupSnapshot| {
            let is_same = snapshot_digest(state) == pending_restore.sha256;
            is_same.then_some(()).ok_or_else(replaced_error)
        };
        let fetch = BackupFetch {
            options: self,
            bucket,
            group: Some(pending_restore.group),
            until_us: pending_restore.time_us,
            choose_state: &choose_state,
            check_state: &check_state,
            cancel,
        };
        self.restore_source(
            fetch.run(folder)?.source,
            dir,
            &[],
            &RestoreScope::Group { generation },
        )
    }
}
