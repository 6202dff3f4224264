//! Tests scheduled backups of a cluster.

use std::time::{Duration, Instant};

use blockdb::{CollectionOptions, Options, doc};

use crate::shell::Shell;
use crate::shell::cluster::Cluster;

#[test]
fn one_node_makes_a_scheduled_backup() {
    let shell = Shell::new();
    let mut cluster = Cluster::start(&shell.path(""), |db| {
        let events = db.create_collection("events", CollectionOptions::new()).unwrap();
        events.insert(("e-1", doc! {})).unwrap();
    });
    let place = shell.path("backup");
    cluster.variables.push(("BLOCKDB_BACKUP_PLACE", place.to_str().unwrap().to_owned()));
    for node in 1..=3 {
        cluster.kill(node);
        cluster.start_node(node);
    }
    let made = || {
        let logs = (1..=3).map(|node| cluster.log(node));
        logs.map(|log| log.matches("a backup was made").count()).sum::<usize>()
    };
    let begun = Instant::now();
    while made() == 0 {
        assert!(begun.elapsed() < Duration::from_secs(90), "no node makes a backup");
        std::thread::sleep(Duration::from_millis(50));
    }
    // Each node looks at the schedule once a second.
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(made(), 1);
    assert_eq!(Options::new().backup_times(&place).unwrap().len(), 1);
    shell.ok("blockdb --db again restore backup");
    assert_eq!(shell.ok("blockdb --db again count events").trim(), "1");
}
