//! Tests that a record keeps its first time stamp in a cluster with groups.

#[path = "../../../../libs/audit/tests/audit/authority.rs"]
mod authority;

use authority::{Tsa, listen};
use blockdb::doc;
use blockdb_test_support::wait;

use super::Stage;
use crate::shell::cluster::Elections;

#[test]
fn a_receipt_proves_the_first_time_after_a_failover_a_move_and_a_restore() {
    let mut stage = Stage::start_with(&["first", "events"], |cluster, shell| {
        let tsa = Tsa::sound();
        let certificate = shell.path("ca.pem");
        std::fs::copy(tsa.0.path().join("ca.pem"), &certificate).unwrap();
        cluster.elections = Elections::Short;
        cluster.variables.extend([
            ("BLOCKDB_TIMESTAMP_URL", listen(move |request| tsa.answer(request))),
            ("BLOCKDB_TIMESTAMP_CERTIFICATE", certificate.to_str().unwrap().to_owned()),
            ("BLOCKDB_TIMESTAMP_INTERVAL_S", "1".to_owned()),
        ]);
    });
    stage.shell.write("auditor.key", &stage.cluster.key);
    let time_in = |stage: &Stage, db: &str, key: &str| {
        wait::until_ok("the receipt has a time stamp", || {
            let ran = stage.shell.run(&format!(
                "rm -f receipt && blockdb --db {db} prove events {key} -o receipt >&2 && blockdb --output json check receipt \
                 --verifier-key auditor.key --timestamp-authority ca.pem"
            ));
            assert_ne!(ran.status, 3, "{ran:?}");
            match ran.status {
                0 => Ok(crate::shell::objects(&ran.stdout)[0]["existed_before"].clone()),
                _ => Err(ran),
            }
        })
    };
    let urls = stage.cluster.urls();
    let stamp = |stage: &Stage, key: &str| {
        stage.db.collection("events").insert((key, doc! {})).unwrap();
        time_in(stage, &urls, key)
    };
    let first = stamp(&stage, "e-1");
    stage.kill_leader_of(1);
    let second = stamp(&stage, "e-2");
    assert_ne!(first, second);
    assert_eq!(time_in(&stage, &urls, "e-1"), first);
    stage.ok("cluster move events --to 2");
    stamp(&stage, "e-3");
    assert_eq!(time_in(&stage, &urls, "e-1"), first);

    stage.ok(&format!("backup {}", stage.shell.path("backup").display()));
    stage.shell.ok("blockdb --db again restore backup && cp -Rp node-1/data/global_metadata/keys again/global_metadata/");
    stage.shell.ok("blockdb --db again checkpoint events");
    assert_eq!(time_in(&stage, "again", "e-2"), second);
    stage.verify();
}
