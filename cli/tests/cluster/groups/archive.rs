//! Tests a cluster whose nodes share an archive in a folder.

use blockdb::{Code, ConnectOptions, Db, EraseOptions, Reads, doc};
use blockdb_test_support::wait;

use super::{Stage, replace_after};

/// Each of these documents has 200 KB, so the records fill two segments.
const COUNT: i64 = 100;

fn secret(n: i64) -> String {
    format!("{n}-secret-{n}.")
}

/// The names of the objects.
fn objects(stage: &Stage) -> Vec<String> {
    let listed = stage.shell.run("find old -type f -not -path '*/owner/*'").stdout;
    let mut names: Vec<String> = listed.lines().map(str::to_owned).collect();
    names.sort();
    names
}

/// The number of stubs that a node has in the folder of a group.
fn stubs(stage: &Stage, node: u64, group: u32) -> usize {
    let folder = format!("node-{node}/data/groups/{group}");
    let listed = stage.shell.run(&format!("find {folder} -name 'blockchain_*.dat'")).stdout;
    let is_stub = |path: &&str| {
        std::fs::read(stage.shell.path(path))
            .is_ok_and(|it| it.get(20).is_some_and(|bits| bits & 4 != 0))
    };
    listed.lines().filter(is_stub).count()
}

#[test]
fn replicas_share_objects_through_an_erasure_a_move_a_new_node_and_a_backup() {
    let mut stage = Stage::start_with(&[], |cluster, shell| {
        let place = shell.path("old").to_str().unwrap().to_owned();
        cluster.variables.push(("BLOCKDB_ARCHIVE_PLACE", place));
        cluster.variables.push(("BLOCKDB_ARCHIVE_AFTER", "0s".to_owned()));
        replace_after(cluster, 0);
    });
    stage.ok("create events --block-records 2 --group 1");
    stage.ok("index create events by_text text");
    let events = stage.db.collection("events");
    for n in 0..COUNT {
        events
            .insert((format!("e{n}"), doc! { "text": secret(n), "pad": "x".repeat(200_000) }))
            .unwrap();
    }
    wait::until("all replicas have stubs", || (1..=3).all(|node| stubs(&stage, node, 1) == 2));
    let first = objects(&stage);
    assert_eq!(first.len(), 2, "{first:?}");
    assert_eq!(events.describe().unwrap().archive.unwrap().segments, 2);

    // Each of two erasures in a row is confirmed by all nodes.
    for key in ["e1", "e2"] {
        let options = EraseOptions { reason: "asked".into(), ..EraseOptions::default() };
        wait::until("the removal is confirmed", || {
            events.erase(&[key], &options).unwrap().is_removed
        });
    }
    assert_eq!(stage.shell.run("grep -rlE '(^|[^0-9])[12]-secret' old").stdout, "");
    let first = objects(&stage);

    // A follower misses the erasure until the object with the document is gone.
    let late = stage.leader_of(1) % 3 + 1;
    stage.cluster.kill(late);
    stage.await_leaders_other_than(late);
    stage.ok("erase events e3 --reason asked --yes");
    wait::until("the older object is deleted", || !objects(&stage).contains(&first[0]));
    stage.cluster.start_node(late);
    let on = |stage: &Stage, node| {
        let options = ConnectOptions::new().reads(Reads::Local);
        options.connect(&stage.cluster.url(node)).unwrap().collection("events")
    };
    wait::until("the late replica reads", || on(&stage, late).get("e4").is_ok());
    assert_eq!(on(&stage, late).get("e3").unwrap_err().code(), Code::Erased);

    let erased = objects(&stage);
    stage.ok("cluster move events --to 2");
    wait::until("the target has stubs", || (1..=3).all(|node| stubs(&stage, node, 2) == 2));
    assert_eq!(objects(&stage), erased);

    // A new replica needs no object, and neither does the restore of a backup.
    stage.shell.ok("mv old away && touch old");
    let new = stage.cluster.join(&[]);
    stage.ok(&format!("cluster remove {late}"));
    wait::until("the new replica has stubs", || stubs(&stage, new, 2) == 2);
    wait::until("the new replica counts", || {
        let found =
            on(&stage, new).find(doc! { "text": secret(COUNT - 1) }).and_then(|it| it.count());
        found.is_ok_and(|count| count == 1)
    });
    stage.shell.ok("rm old && mv away old");
    let backup = format!("backup {}", stage.shell.path("backup").display());
    stage.await_success(&backup);
    // This is refused until all nodes use all objects.
    stage.await_success("archive --clean --yes");
    assert_eq!(objects(&stage), erased);

    stage.shell.ok("mv old away && blockdb --db again restore backup && mv away old");
    stage.shell.ok("blockdb --db again verify");
    let again = Db::open(stage.shell.path("again")).unwrap().collection("events");
    assert_eq!(again.count().unwrap(), COUNT as u64 - 3);
    stage.cluster.terminate();
    stage.shell.ok(&format!("blockdb --db node-{new}/data verify"));
    // The folder cannot show the witnesses of other groups, which is not an error of the run.
    let witness = "witness.example/w1+20324abe+BCmsuuFBvMrwsi4alNNNC8c2HlJtC/4SyJeUvJMilm3X";
    stage.shell.write("witnessed.key", format!("{}\n{witness}\nwitnesses 1", stage.cluster.key));
    let ran = stage
        .shell
        .run(&format!("blockdb --db node-{new}/data verify --verifier-key witnessed.key"));
    assert!(ran.status == 1 && ran.stdout.contains("through a running node"), "{ran:?}");
}
