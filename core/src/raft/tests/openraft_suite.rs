//! Runs openraft's own storage test suite: on the simulated disk, on real files, and on stores that are closed or
//! killed and opened again after every call.

use std::sync::Arc;

use futures_util::future::join5;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::TypeConfigExt;
use tempfile::TempDir;

use super::reopening_store::{ReopeningStore, ShutdownMode};
use super::state_machine::TestStateMachine;
use super::{
    DATABASE_ID, RaftLogOptions, TypeConfig, log_options, new_sim_disk, open_log, small_log_options,
};
use crate::disk::real::RealVfs;
use crate::raft::LogStore;

/// Creates stores on a simulated disk.
struct SimDiskBuilder;

impl StoreBuilder<TypeConfig, LogStore, TestStateMachine> for SimDiskBuilder {
    async fn build(&self) -> Result<((), LogStore, TestStateMachine), StorageError<TypeConfig>> {
        let log = open_log(&log_options(Arc::new(new_sim_disk())));
        Ok(((), log.store().unwrap(), TestStateMachine::default()))
    }
}

/// Creates stores in a temporary folder.
struct TempDirBuilder;

fn temp_dir_options() -> (TempDir, RaftLogOptions) {
    let dir = tempfile::tempdir().unwrap();
    let vfs = Arc::new(RealVfs::new());
    let options = RaftLogOptions::new(vfs, dir.path().join("log"), DATABASE_ID);
    (dir, options)
}

impl StoreBuilder<TypeConfig, LogStore, TestStateMachine, TempDir> for TempDirBuilder {
    async fn build(
        &self,
    ) -> Result<(TempDir, LogStore, TestStateMachine), StorageError<TypeConfig>> {
        let (dir, options) = temp_dir_options();
        Ok((dir, open_log(&options).store().unwrap(), TestStateMachine::default()))
    }
}

/// Creates stores that are opened again after every call that may have written. Real files take longer to sync, so a
/// short run opens these stores again after one in four of the calls.
struct ReopeningBuilder {
    shutdown_mode: ShutdownMode,
    uses_real_files: bool,
}

impl StoreBuilder<TypeConfig, ReopeningStore, TestStateMachine, Option<TempDir>>
    for ReopeningBuilder
{
    async fn build(
        &self,
    ) -> Result<(Option<TempDir>, ReopeningStore, TestStateMachine), StorageError<TypeConfig>> {
        let (dir, options, reopen_every) = match self.uses_real_files {
            true => {
                let (dir, options) = temp_dir_options();
                (Some(dir), options, 4)
            }
            false => (None, small_log_options(&new_sim_disk()), 1),
        };
        Ok((
            dir,
            ReopeningStore::new(options, self.shutdown_mode, reopen_every),
            TestStateMachine::default(),
        ))
    }
}

#[test]
fn the_suite_passes_on_every_kind_of_store() {
    let reopening_suite = |shutdown_mode, uses_real_files| {
        Box::pin(Suite::test_all(ReopeningBuilder { shutdown_mode, uses_real_files }))
    };
    // Each suite sleeps for eight seconds in all, so they run at the same time.
    let suites = join5(
        Box::pin(Suite::test_all(SimDiskBuilder)),
        Box::pin(Suite::test_all(TempDirBuilder)),
        reopening_suite(ShutdownMode::Close, false),
        reopening_suite(ShutdownMode::Kill, false),
        reopening_suite(ShutdownMode::Close, true),
    );
    let (
        sim_disk_result,
        real_files_result,
        closed_result,
        killed_result,
        closed_real_files_result,
    ) = TypeConfig::run(suites);
    sim_disk_result
        .and(real_files_result)
        .and(closed_result)
        .and(killed_result)
        .and(closed_real_files_result)
        .unwrap();
}
