//! Tests light nodes, which have only the system collection of group 0.

use std::path::Path;

use blockdb::{ConnectOptions, Db, doc};

use super::{MultiGroupCluster, set_replace_after_secs};
use crate::reads::connect_with_short_timeout;

const SECRET: &str = "text of a document in group 0";

/// Whether a file in `dir` or below it contains [`SECRET`].
fn has_secret(dir: &Path) -> bool {
    std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).any(|path| {
        match path.is_dir() {
            true => has_secret(&path),
            false => {
                // The node may have deleted the file meanwhile.
                let bytes = std::fs::read(path).unwrap_or_default();
                String::from_utf8_lossy(&bytes).contains(SECRET)
            }
        }
    })
}

/// Uses all groups through `db`.
fn exercise_all_groups(db: &Db, key: &str) {
    db.collection("a").insert((key, doc! { "text": SECRET })).unwrap();
    assert!(db.collection("a").get(key).unwrap().is_some());
    db.collection("a").prove(key).unwrap();
    db.transaction(|tx| {
        tx.collection("a").put(key, doc! { "text": SECRET }, None)?;
        tx.collection("b").insert((key, doc! {}))
    })
    .unwrap();
    db.create_collection(key, Default::default()).unwrap();
    assert!(db.collections("").unwrap().iter().any(|info| info.name == key));
}

#[test]
fn the_sixth_node_serves_all_groups_without_the_collections_of_group_0() {
    let mut fixture =
        MultiGroupCluster::start_with(&["a", "b"], |cluster, _| set_replace_after_secs(cluster, 0));
    exercise_all_groups(&fixture.db, "before");
    fixture.cluster.join_and_await_role("voter");
    fixture.cluster.join_and_await_role("voter");
    let backup_dir = fixture.shell.path("backup");
    fixture
        .cluster
        .env_variables
        .push(("BLOCKDB_BACKUP_PLACE", backup_dir.to_str().unwrap().to_owned()));
    fixture.cluster.env_variables.push(("BLOCKDB_CLUSTER_REGION", "west".to_owned()));
    let light_node = fixture.cluster.join_and_await_role("light");
    let url = fixture.cluster.url(light_node);
    let dir = format!("node-{light_node}/data");
    let db = Db::connect(&url).unwrap();
    exercise_all_groups(&db, "joined");
    fixture.cluster.kill(light_node);
    exercise_all_groups(&fixture.db, "missed");
    fixture.cluster.start_node(light_node);
    exercise_all_groups(&db, "restarted");
    assert!(
        has_secret(&fixture.shell.path("node-1/data")) && !has_secret(&fixture.shell.path(&dir))
    );
    fixture
        .shell
        .run_ok(&format!("blockdb --db {url} backup --now; blockdb --db again restore backup"));
    assert_eq!(Db::open(fixture.shell.path("again")).unwrap().collection("a").count().unwrap(), 4);

    // Its own groups work while group 0 has no majority.
    fixture.run_ok("cluster add-groups 1 --replicas 1 --lead-in west");
    fixture.run_ok("cluster move joined --to 3");
    let short_timeout_db = connect_with_short_timeout(ConnectOptions::new(), &url);
    db.collection("joined").insert(doc! {}).unwrap();
    (1..=3).for_each(|node| fixture.cluster.kill(node));
    db.transaction(|tx| tx.collection("joined").insert(doc! {})).unwrap();
    assert_eq!(db.collection("joined").count().unwrap(), 2);
    assert!(short_timeout_db.collection("a").count().is_err());
    fixture.cluster.start_nodes(&[1, 2, 3]);

    // Without healing, a lost voter is replaced by the next new node.
    fixture.cluster.kill(1);
    fixture.retry_until_success("cluster remove 1");
    fixture.cluster.join_and_await_role("voter");
    exercise_all_groups(&db, "replaced");
    for node in [2, 3] {
        fixture.retry_until_success(&format!("cluster remove {node}"));
    }
    let remaining_voter =
        fixture.await_group_status(|status| status.groups[0].voters.len() == 3).groups[0].voters[0];
    let refused_output = fixture.run(&format!("cluster remove {remaining_voter}"));
    assert!(refused_output.stderr.contains("one of the last 3 voters"), "{refused_output:?}");

    fixture.cluster.kill(light_node);
    fixture.shell.run_ok(&format!("blockdb --db {dir} verify"));
    let refused_output = fixture.shell.run(&format!("blockdb --db {dir} cluster recover --yes"));
    assert!(
        refused_output.status != 0 && refused_output.stderr.contains("light node"),
        "{refused_output:?}"
    );
}
