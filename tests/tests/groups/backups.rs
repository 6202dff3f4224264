//! Backups of all groups: with an erasure between the snapshot and the copy of the leaves, and with named writes.

use std::cell::Cell;
use std::rc::Rc;

use blockdb::internals::host::simulated::SimClock;
use blockdb::internals::host::supervision::{self, Supervisor};
use blockdb::{
    Code, Db, EraseOptions, OperationList, Reason, RequestId, Result, VerifyOptions, doc,
};

use crate::cluster_bootstrap::bootstrapped_image;
use crate::tasks::lock_ignoring_poison;
use crate::world::{SimCluster, options};

/// Erases the account `x` of collection `b` in this group at the first check of the caller's rights. A backup
/// makes this check after its snapshot, before it fetches leaves.
pub struct ErasingSupervisor(pub Cell<Option<Db>>);

impl Supervisor for ErasingSupervisor {
    fn check_still_authorized(&self) -> Result<()> {
        let Some(db) = self.0.take() else { return Ok(()) };
        let reason = "request 1".to_owned();
        let options = EraseOptions { reason, in_background: true, ..EraseOptions::default() };
        db.collection("b").erase(&["x"], &options).map(drop)
    }

    fn check_cancelled(&self) -> Result<()> {
        Ok(())
    }

    fn admit_long_work(&self) -> Result<()> {
        Ok(())
    }

    fn release_cpu_permit(&self) {}
}

#[test]
fn a_backup_has_the_erasure_of_each_document_that_it_lacks() {
    let run_result = SimCluster::run(bootstrapped_image(), 1, |cluster| {
        cluster.start_background_tasks()?;
        let eraser = Rc::new(ErasingSupervisor(Cell::new(Some(cluster.leader(1).unwrap().db))));
        let db = cluster.node(1).unwrap().router.cluster_db().unwrap();
        supervision::with_supervisor(eraser, || db.backup("/backup")).unwrap();

        let disk = lock_ignoring_poison(&cluster.disks)[0].process_crash_image();
        let options = options(&disk, &SimClock::new(bootstrapped_image().wall_us + 60_000_000), 7);
        options.restore("/backup", "/restored", &[]).unwrap();
        let restored = options.open("/restored").unwrap();
        let report = restored.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
        assert!(report.is_clean(), "{:?}", report.faults);
        assert_eq!(restored.collection("b").get("x").unwrap_err().code(), Code::Erased);
        assert!(restored.collection("b").get("y").unwrap().is_some());
        Ok(())
    });
    run_result.map(drop).unwrap();
}

#[test]
fn names_of_writes_to_other_groups_outlast_an_erasure_and_a_restore() {
    let run_result = SimCluster::run(bootstrapped_image(), 1, |cluster| {
        cluster.start_background_tasks()?;
        let mut list = OperationList::default();
        ["b", "c"].into_iter().for_each(|name| list.put(name, "paid", doc! {}, None));
        let pay = |db: &Db| db.run_once(&list, Default::default(), &RequestId::named("", "pay"));
        let note = |db: &Db| {
            db.collection("c").put_once("note", doc! {}, None, &RequestId::named("", "note"))
        };
        let db = cluster.node(1).unwrap().router.cluster_db().unwrap();
        let first = pay(&db).unwrap();
        // A single write goes to the leader of its own group.
        let own_group = cluster.leader(2).unwrap().db;
        assert_eq!(note(&own_group).unwrap(), note(&own_group).unwrap());
        let reason = "request 1".to_owned();
        let erasure = EraseOptions { reason, in_background: true, ..EraseOptions::default() };
        own_group.collection("c").erase(&["note"], &erasure).unwrap();
        assert_eq!(note(&own_group).unwrap_err().reason(), Some(Reason::AlreadyCommitted));
        db.backup("/backup").unwrap();

        let disk = lock_ignoring_poison(&cluster.disks)[0].process_crash_image();
        let options = options(&disk, &SimClock::new(bootstrapped_image().wall_us + 60_000_000), 7);
        options.restore("/backup", "/restored", &[]).unwrap();
        let restored = options.open("/restored").unwrap();
        assert_eq!(pay(&restored).unwrap(), first);
        assert_eq!(note(&restored).unwrap_err().reason(), Some(Reason::AlreadyCommitted));
        Ok(())
    });
    run_result.map(drop).unwrap();
}
