//! A backup of all groups, with an erasure between its cut and the copy of the leaves.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use blockdb::internals::host::simulated::SimClock;
use blockdb::internals::host::supervision::{self, MemoryPermit, Supervisor};
use blockdb::{Code, Db, EraseOptions, Result, VerifyOptions};

use crate::founding::founded;
use crate::tasks::locked;
use crate::world::{World, options};

/// Erases the account `x` of collection `b` in this group at the first check of the rights. A backup makes this check after
/// its cut, before it fetches leaves.
pub struct Eraser(pub Cell<Option<Db>>);

impl Supervisor for Eraser {
    fn check_rights(&self) -> Result<()> {
        let Some(db) = self.0.take() else { return Ok(()) };
        let reason = "request 1".to_owned();
        let options = EraseOptions { reason, in_background: true, ..EraseOptions::default() };
        db.collection("b").erase(&["x"], &options).map(drop)
    }

    fn check(&self) -> Result<()> {
        Ok(())
    }

    fn begin_long_work(&self) -> Result<()> {
        Ok(())
    }

    fn release_cpu(&self) {}

    fn acquire_memory(&self) -> Result<MemoryPermit> {
        Ok(Arc::new(()))
    }
}

#[test]
fn a_backup_has_the_erasure_of_each_document_that_it_lacks() {
    let run = World::run(founded(), 1, |world| {
        world.begin_chores()?;
        let eraser = Rc::new(Eraser(Cell::new(Some(world.leader(1).unwrap().db))));
        let db = world.node(1).unwrap().hub.cluster_db().unwrap();
        supervision::with_supervisor(eraser, || db.backup("/backup")).unwrap();

        let disk = locked(&world.disks)[0].process_crash_image();
        let options = options(&disk, &SimClock::new(founded().wall_us + 60_000_000), 7);
        options.restore("/backup", "/restored", &[]).unwrap();
        let restored = options.open("/restored").unwrap();
        let report = restored.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
        assert!(report.is_clean(), "{:?}", report.faults);
        assert_eq!(restored.collection("b").get("x").unwrap_err().code(), Code::Erased);
        assert!(restored.collection("b").get("y").unwrap().is_some());
        Ok(())
    });
    run.map(drop).unwrap();
}
