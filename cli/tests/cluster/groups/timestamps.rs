//! Tests that a record keeps its first time stamp in a cluster with groups.

#[path = "../../../../server/audit/tests/audit/authority.rs"]
mod authority;

use authority::{TestTsa, serve_http};
use blockdb::doc;
use blockdb_test_support::wait;

use super::MultiGroupCluster;
use crate::shell::cluster::ElectionTimeout;

#[test]
fn a_receipt_proves_the_first_time_after_a_failover_a_move_and_a_restore() {
    let mut fixture = MultiGroupCluster::start_with(&["first", "events"], |cluster, shell| {
        let timestamp_authority = TestTsa::valid();
        let certificate = shell.path("ca.pem");
        std::fs::copy(timestamp_authority.0.path().join("ca.pem"), &certificate).unwrap();
        cluster.election_timeout = ElectionTimeout::Short;
        cluster.env_variables.extend([
            (
                "BLOCKDB_TIMESTAMP_URL",
                serve_http(move |request| timestamp_authority.respond(request)),
            ),
            ("BLOCKDB_TIMESTAMP_CERTIFICATE", certificate.to_str().unwrap().to_owned()),
            ("BLOCKDB_TIMESTAMP_INTERVAL_S", "1".to_owned()),
        ]);
    });
    fixture.shell.write("auditor.key", &fixture.cluster.verifier_key);
    let proven_timestamp = |fixture: &MultiGroupCluster, db: &str, key: &str| {
        wait::until_ok("the receipt has a time stamp", || {
            let output = fixture.shell.run(&format!(
                "rm -f receipt && blockdb --db {db} prove events {key} -o receipt >&2 && blockdb --output json check receipt \
                 --verifier-key auditor.key --timestamp-authority ca.pem"
            ));
            assert_ne!(output.status, 3, "{output:?}");
            match output.status {
                0 => {
                    Ok(crate::shell::parse_json_lines(&output.stdout)[0]["existed_before"].clone())
                }
                _ => Err(output),
            }
        })
    };
    let urls = fixture.cluster.urls();
    let insert_and_timestamp = |fixture: &MultiGroupCluster, key: &str| {
        fixture.db.collection("events").insert((key, doc! {})).unwrap();
        proven_timestamp(fixture, &urls, key)
    };
    let first = insert_and_timestamp(&fixture, "e-1");
    fixture.restart_leader_of(1);
    let second = insert_and_timestamp(&fixture, "e-2");
    assert_ne!(first, second);
    assert_eq!(proven_timestamp(&fixture, &urls, "e-1"), first);
    fixture.run_ok("cluster move events --to 2");
    insert_and_timestamp(&fixture, "e-3");
    assert_eq!(proven_timestamp(&fixture, &urls, "e-1"), first);

    fixture.run_ok(&format!("backup {}", fixture.shell.path("backup").display()));
    fixture.shell.run_ok("blockdb --db again restore backup && cp -Rp node-1/data/global_metadata/keys again/global_metadata/");
    fixture.shell.run_ok("blockdb --db again checkpoint events");
    assert_eq!(proven_timestamp(&fixture, "again", "e-2"), second);
    fixture.verify();
}
