//! Tests light nodes, which have only the system collection of group 0.

use std::path::Path;

use blockdb::{ConnectOptions, Db, doc};

use super::{Stage, replace_after};
use crate::reads::connect_impatiently;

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
fn work(db: &Db, key: &str) {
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
    let mut stage = Stage::start_with(&["a", "b"], |cluster, _| replace_after(cluster, 0));
    work(&stage.db, "before");
    stage.cluster.join_as("voter");
    stage.cluster.join_as("voter");
    let place = stage.shell.path("backup");
    stage.cluster.variables.push(("BLOCKDB_BACKUP_PLACE", place.to_str().unwrap().to_owned()));
    stage.cluster.variables.push(("BLOCKDB_CLUSTER_REGION", "west".to_owned()));
    let light = stage.cluster.join_as("light");
    let url = stage.cluster.url(light);
    let dir = format!("node-{light}/data");
    let db = Db::connect(&url).unwrap();
    work(&db, "joined");
    stage.cluster.kill(light);
    work(&stage.db, "missed");
    stage.cluster.start_node(light);
    work(&db, "restarted");
    assert!(has_secret(&stage.shell.path("node-1/data")) && !has_secret(&stage.shell.path(&dir)));
    stage.shell.ok(&format!("blockdb --db {url} backup --now; blockdb --db again restore backup"));
    assert_eq!(Db::open(stage.shell.path("again")).unwrap().collection("a").count().unwrap(), 4);

    // Its own groups work while group 0 has no majority.
    stage.ok("cluster add-groups 1 --replicas 1 --lead-in west");
    stage.ok("cluster move joined --to 3");
    let impatient = connect_impatiently(ConnectOptions::new(), &url);
    db.collection("joined").insert(doc! {}).unwrap();
    (1..=3).for_each(|node| stage.cluster.kill(node));
    db.transaction(|tx| tx.collection("joined").insert(doc! {})).unwrap();
    assert_eq!(db.collection("joined").count().unwrap(), 2);
    assert!(impatient.collection("a").count().is_err());
    stage.cluster.start_nodes(&[1, 2, 3]);

    // Without healing, a lost voter is replaced by the next new node.
    stage.cluster.kill(1);
    stage.await_success("cluster remove 1");
    stage.cluster.join_as("voter");
    work(&db, "replaced");
    for node in [2, 3] {
        stage.await_success(&format!("cluster remove {node}"));
    }
    let last = stage.await_groups(|status| status.groups[0].voters.len() == 3).groups[0].voters[0];
    let refused = stage.run(&format!("cluster remove {last}"));
    assert!(refused.stderr.contains("one of the last 3 voters"), "{refused:?}");

    stage.cluster.kill(light);
    stage.shell.ok(&format!("blockdb --db {dir} verify"));
    let refused = stage.shell.run(&format!("blockdb --db {dir} cluster recover --yes"));
    assert!(refused.status != 0 && refused.stderr.contains("light node"), "{refused:?}");
}
