//! Runs openraft's own storage test suite: on the simulated disk, on real files, and on stores that are closed or
//! killed and opened again after every call.

use std::sync::Arc;

use futures_util::future::join5;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::TypeConfigExt;
use tempfile::TempDir;

use super::machine::Machine;
use super::reopening::{End, Reopening};
use super::{DATABASE, RaftLogOptions, TypeConfig, disk, open, options, small};
use crate::disk::real::RealVfs;
use crate::raft::LogStore;

/// Creates stores on a simulated disk.
struct InMemory;

impl StoreBuilder<TypeConfig, LogStore, Machine> for InMemory {
    async fn build(&self) -> Result<((), LogStore, Machine), StorageError<TypeConfig>> {
        let log = open(&options(Arc::new(disk())));
        Ok(((), log.store().unwrap(), Machine::default()))
    }
}

/// Creates stores in a temporary folder.
struct OnFiles;

fn on_files() -> (TempDir, RaftLogOptions) {
    let dir = tempfile::tempdir().unwrap();
    let vfs = Arc::new(RealVfs::new());
    let options = RaftLogOptions::new(vfs, dir.path().join("log"), DATABASE);
    (dir, options)
}

impl StoreBuilder<TypeConfig, LogStore, Machine, TempDir> for OnFiles {
    async fn build(&self) -> Result<(TempDir, LogStore, Machine), StorageError<TypeConfig>> {
        let (dir, options) = on_files();
        Ok((dir, open(&options).store().unwrap(), Machine::default()))
    }
}

/// Creates stores that are opened again after every call that may have written. Real files take longer to sync, so a
/// short run opens these stores again after one in four of the calls.
struct Reopened {
    end: End,
    on_files: bool,
}

impl StoreBuilder<TypeConfig, Reopening, Machine, Option<TempDir>> for Reopened {
    async fn build(
        &self,
    ) -> Result<(Option<TempDir>, Reopening, Machine), StorageError<TypeConfig>> {
        let (dir, options, every) = match self.on_files {
            true => {
                let (dir, options) = on_files();
                (Some(dir), options, 4)
            }
            false => (None, small(&disk()), 1),
        };
        Ok((dir, Reopening::new(options, self.end, every), Machine::default()))
    }
}

#[test]
fn the_suite_passes_on_every_kind_of_store() {
    let reopened = |end, on_files| Box::pin(Suite::test_all(Reopened { end, on_files }));
    // Each suite sleeps for eight seconds in all, so they run at the same time.
    let suites = join5(
        Box::pin(Suite::test_all(InMemory)),
        Box::pin(Suite::test_all(OnFiles)),
        reopened(End::Close, false),
        reopened(End::Kill, false),
        reopened(End::Close, true),
    );
    let (memory, files, closed, killed, closed_files) = TypeConfig::run(suites);
    memory.and(files).and(closed).and(killed).and(closed_files).unwrap();
}
