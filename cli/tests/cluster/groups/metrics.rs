//! Tests that the metrics and the regular verification of a node include all its replicas.

use blockdb::doc;
use blockdb_test_support::wait;

use super::MultiGroupCluster;

#[test]
fn a_node_reports_the_collections_and_the_damage_of_further_groups() {
    let mut fixture = MultiGroupCluster::start(&["a", "b"]);
    let collection = fixture.db.collection("b");
    collection.insert_many((0..200).map(|number| doc! { "number": number })).unwrap();
    collection.seal().unwrap();
    fixture.cluster.kill(1);
    fixture.cluster.env_variables.push(("BLOCKDB_HEALTH_INTERVAL_MS", "100".to_owned()));
    fixture.cluster.env_variables.push(("BLOCKDB_HEALTH_SAMPLE_INTERVAL_MS", "100".to_owned()));
    fixture.cluster.start_node(1);
    let await_line = |predicate: &dyn Fn(&str) -> bool| {
        let metrics =
            || fixture.shell.run_ok(&format!("curl -s {}/metrics", fixture.cluster.url(1)));
        wait::until("the metrics have the wanted line", || metrics().lines().any(predicate));
    };
    let value_of = |line: &str, name: &str| line.strip_prefix(name)?.trim().parse::<f64>().ok();
    await_line(&|line| {
        value_of(line, r#"blockdb_collection_records{collection="b"}"#) == Some(200.0)
    });
    await_line(&|line| value_of(line, "blockdb_collections ") == Some(2.0));
    await_line(&|line| line.starts_with(r#"blockdb_log_syncs_total{group="1"}"#));
    await_line(&|line| line.starts_with(r#"blockdb_group_leads{group="2"}"#));
    await_line(&|line| value_of(line, "blockdb_verified_records_total ") > Some(400.0));
    await_line(&|line| value_of(line, "blockdb_verification_faults_total ") == Some(0.0));

    // The largest ledger of group 1 is that of `b`.
    let folders =
        std::fs::read_dir(fixture.shell.path("node-1/data/groups/1/collections")).unwrap();
    let files = folders.flat_map(|folder| std::fs::read_dir(folder.unwrap().path()).unwrap());
    let ledgers = files
        .map(|file| file.unwrap().path())
        .filter(|path| path.extension() == Some("dat".as_ref()));
    let ledger = ledgers.max_by_key(|path| path.metadata().unwrap().len()).unwrap();
    let mut bytes = std::fs::read(&ledger).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    let mut file = std::fs::OpenOptions::new().write(true).open(&ledger).unwrap();
    std::io::Write::write_all(&mut file, &bytes).unwrap();
    await_line(&|line| value_of(line, "blockdb_verification_faults_total ") > Some(0.0));
}
