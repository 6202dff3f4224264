//! Tests that a record keeps its first time stamp in a cluster with groups.

#[path = "../../../../libs/audit/tests/audit/authority.rs"]
mod authority;

use std::time::{Duration, Instant};

use authority::{Tsa, listen};
use blockdb::doc;

use super::Stage;

#[test]
fn a_receipt_proves_the_first_time_after_a_failover_a_move_and_a_restore() {
    let (mut stage, tsa) = (Stage::start(&["first", "events"]), Tsa::sound());
    let certificate = stage.shell.path("ca.pem");
    std::fs::copy(tsa.0.path().join("ca.pem"), &certificate).unwrap();
    stage.shell.write("auditor.key", &stage.cluster.key);
    stage.cluster.variables.extend([
        ("BLOCKDB_TIMESTAMP_URL", listen(move |request| tsa.answer(request))),
        ("BLOCKDB_TIMESTAMP_CERTIFICATE", certificate.to_str().unwrap().to_owned()),
        ("BLOCKDB_TIMESTAMP_INTERVAL_S", "1".to_owned()),
    ]);
    for node in 1..=3 {
        stage.cluster.kill(node);
        stage.cluster.start_node(node);
    }
    let time_in = |stage: &Stage, db: &str, key: &str| {
        let begun = Instant::now();
        loop {
            let ran = stage.shell.run(&format!(
                "rm -f receipt && blockdb --db {db} prove events {key} -o receipt >&2 && blockdb --output json check receipt \
                 --verifier-key auditor.key --timestamp-authority ca.pem"
            ));
            if ran.status == 0 {
                return crate::shell::objects(&ran.stdout)[0]["existed_before"].clone();
            }
            assert!(ran.status != 3 && begun.elapsed() < Duration::from_secs(90), "{ran:?}");
            std::thread::sleep(Duration::from_millis(200));
        }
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
