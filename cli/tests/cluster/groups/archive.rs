//! Tests a cluster whose nodes share an archive in a folder.

use blockdb::{Code, ConnectOptions, Db, EraseOptions, Reads, doc};
use blockdb_test_support::wait;

use super::{MultiGroupCluster, set_replace_after_secs};

/// Each of these documents has 200 KB, so the records fill two segments.
const RECORD_COUNT: i64 = 100;

fn secret_text(n: i64) -> String {
    format!("{n}-secret-{n}.")
}

/// The names of the objects.
fn archived_objects(fixture: &MultiGroupCluster) -> Vec<String> {
    let listing = fixture.shell.run("find old -type f -not -path '*/owner/*'").stdout;
    let mut names: Vec<String> = listing.lines().map(str::to_owned).collect();
    names.sort();
    names
}

/// The number of stubs that a node has in the folder of a group. A stub is the local file that stands for an
/// archived segment.
fn stub_count(fixture: &MultiGroupCluster, node: u64, group: u32) -> usize {
    let folder = format!("node-{node}/data/groups/{group}");
    let listing = fixture.shell.run(&format!("find {folder} -name 'blockchain_*.dat'")).stdout;
    let is_stub = |path: &&str| {
        std::fs::read(fixture.shell.path(path))
            .is_ok_and(|it| it.get(20).is_some_and(|bits| bits & 4 != 0))
    };
    listing.lines().filter(is_stub).count()
}

#[test]
fn replicas_share_objects_through_an_erasure_a_move_a_new_node_and_a_backup() {
    let mut fixture = MultiGroupCluster::start_with(&[], |cluster, shell| {
        let archive_dir = shell.path("old").to_str().unwrap().to_owned();
        cluster.env_variables.push(("BLOCKDB_ARCHIVE_PLACE", archive_dir));
        cluster.env_variables.push(("BLOCKDB_ARCHIVE_AFTER", "0s".to_owned()));
        set_replace_after_secs(cluster, 0);
    });
    fixture.run_ok("create events --block-records 2 --group 1");
    fixture.run_ok("index create events by_text text");
    let events = fixture.db.collection("events");
    for n in 0..RECORD_COUNT {
        events
            .insert((format!("e{n}"), doc! { "text": secret_text(n), "pad": "x".repeat(200_000) }))
            .unwrap();
    }
    wait::until("all replicas have stubs", || {
        (1..=3).all(|node| stub_count(&fixture, node, 1) == 2)
    });
    let initial_objects = archived_objects(&fixture);
    assert_eq!(initial_objects.len(), 2, "{initial_objects:?}");
    assert_eq!(events.describe().unwrap().archive.unwrap().segments, 2);

    // Each of two erasures in a row is confirmed by all nodes.
    for key in ["e1", "e2"] {
        let options = EraseOptions { reason: "asked".into(), ..EraseOptions::default() };
        wait::until("the removal is confirmed", || {
            events.erase(&[key], &options).unwrap().is_removed
        });
    }
    assert_eq!(fixture.shell.run("grep -rlE '(^|[^0-9])[12]-secret' old").stdout, "");
    let objects_before_missed_erasure = archived_objects(&fixture);

    // A follower misses the erasure until the object with the document is gone.
    let lagging_node = fixture.leader_of(1) % 3 + 1;
    fixture.cluster.kill(lagging_node);
    fixture.await_leaders_other_than(lagging_node);
    fixture.run_ok("erase events e3 --reason asked --yes");
    wait::until("the older object is deleted", || {
        !archived_objects(&fixture).contains(&objects_before_missed_erasure[0])
    });
    fixture.cluster.start_node(lagging_node);
    let events_on_node = |fixture: &MultiGroupCluster, node| {
        let options = ConnectOptions::new().reads(Reads::Local);
        options.connect(&fixture.cluster.url(node)).unwrap().collection("events")
    };
    wait::until("the late replica reads", || {
        events_on_node(&fixture, lagging_node).get("e4").is_ok()
    });
    assert_eq!(events_on_node(&fixture, lagging_node).get("e3").unwrap_err().code(), Code::Erased);

    let objects_after_erasure = archived_objects(&fixture);
    fixture.run_ok("cluster move events --to 2");
    wait::until("the target has stubs", || (1..=3).all(|node| stub_count(&fixture, node, 2) == 2));
    assert_eq!(archived_objects(&fixture), objects_after_erasure);

    // A new replica needs no object, and neither does the restore of a backup.
    fixture.shell.run_ok("mv old away && touch old");
    let new_node = fixture.cluster.join_new_node(&[]);
    fixture.run_ok(&format!("cluster remove {lagging_node}"));
    wait::until("the new replica has stubs", || stub_count(&fixture, new_node, 2) == 2);
    wait::until("the new replica counts", || {
        let found = events_on_node(&fixture, new_node)
            .find(doc! { "text": secret_text(RECORD_COUNT - 1) })
            .and_then(|it| it.count());
        found.is_ok_and(|count| count == 1)
    });
    fixture.shell.run_ok("rm old && mv away old");
    let backup = format!("backup {}", fixture.shell.path("backup").display());
    fixture.retry_until_success(&backup);
    // This is refused until all nodes use all objects.
    fixture.retry_until_success("archive --clean --yes");
    assert_eq!(archived_objects(&fixture), objects_after_erasure);

    fixture.shell.run_ok("mv old away && blockdb --db again restore backup && mv away old");
    fixture.shell.run_ok("blockdb --db again verify");
    let restored_events = Db::open(fixture.shell.path("again")).unwrap().collection("events");
    assert_eq!(restored_events.count().unwrap(), RECORD_COUNT as u64 - 3);
    fixture.cluster.terminate_all();
    fixture.shell.run_ok(&format!("blockdb --db node-{new_node}/data verify"));
    // The folder cannot show the witnesses of other groups, which is not an error of the run.
    let witness = "witness.example/w1+20324abe+BCmsuuFBvMrwsi4alNNNC8c2HlJtC/4SyJeUvJMilm3X";
    fixture.shell.write(
        "witnessed.key",
        format!("{}\n{witness}\nwitnesses 1", fixture.cluster.verifier_key),
    );
    let output = fixture
        .shell
        .run(&format!("blockdb --db node-{new_node}/data verify --verifier-key witnessed.key"));
    assert!(output.status == 1 && output.stdout.contains("through a running node"), "{output:?}");
}
