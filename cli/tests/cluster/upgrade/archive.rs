//! Legal holds, erasures and moves of archived records while two builds run in one cluster.

use blockdb::{Code, ConnectOptions, Db, Reads, doc};
use blockdb_test_support::wait;

use super::MixedVersionCluster;

/// The collections, each with its group. The test chooses the leader of group 0, and the cluster that of the other one.
const COLLECTIONS: [(&str, u32); 2] = [("letters", 0), ("scans", 1)];
/// So many documents close a segment.
const SEGMENT_RECORDS: u64 = 44;

/// What was done to each of the collections.
pub struct ArchiveWorkload {
    db: Db,
    /// The number of records.
    record_count: u64,
    /// The number of rounds. Round `n` holds record `2 * n`, and erases the next one.
    rounds: u64,
}

fn secret_text(name: &str, n: u64) -> String {
    format!("{name}-{n}-secret.")
}

impl ArchiveWorkload {
    /// Lets the earlier build move a segment of each collection to the archive.
    pub fn populate(cluster: &MixedVersionCluster) -> ArchiveWorkload {
        for (name, group) in COLLECTIONS {
            cluster.run_old_binary(&format!("create {name} --block-records 2 --group {group}"));
            cluster.run_old_binary(&format!("configure {name} compression=none"));
        }
        let mut workload = ArchiveWorkload {
            db: Db::connect(&cluster.urls()).unwrap(),
            record_count: 0,
            rounds: 0,
        };
        workload.add_segment();
        workload.await_archived_segments(cluster);
        assert!(COLLECTIONS.iter().all(|(name, _)| is_in_archive(cluster, &secret_text(name, 1))));
        workload
    }

    /// Adds records that close a further segment.
    pub fn add_segment(&mut self) {
        let first_new_number = self.record_count;
        self.record_count += SEGMENT_RECORDS;
        for (name, _) in COLLECTIONS {
            for n in first_new_number..self.record_count {
                let document = doc! { "text": secret_text(name, n), "pad": "x".repeat(200_000) };
                self.db.collection(name).insert((format!("r{n}"), document)).unwrap();
            }
        }
    }

    /// Waits until each node has moved all closed segments.
    fn await_archived_segments(&self, cluster: &MixedVersionCluster) {
        for ((name, _), node_index) in
            COLLECTIONS.iter().flat_map(|it| [0, 1, 2].map(|node_index| (it, node_index)))
        {
            let node_db = ConnectOptions::new()
                .reads(Reads::Local)
                .connect(&cluster.url(node_index))
                .unwrap();
            wait::until(&format!("node {} moves a segment of {name}", node_index + 1), || {
                let archive = node_db.collection(name).describe().unwrap().archive;
                archive.is_some_and(|it| it.segments >= self.record_count / SEGMENT_RECORDS)
            });
        }
    }

    /// Holds an archived record and erases another one, with the earlier command and with this one in turn.
    pub fn hold_and_erase(&mut self, cluster: &MixedVersionCluster) {
        let held_number = 2 * self.rounds;
        let erased_number = 2 * self.rounds + 1;
        let program = [&cluster.old_binary, "blockdb"][self.rounds as usize % 2];
        let command = format!("'{program}' --db {}", cluster.urls());
        self.rounds += 1;
        for (name, _) in COLLECTIONS {
            cluster.shell.run_ok(&format!(
                "{command} hold set {name} case-{held_number} --key r{held_number}"
            ));
            let output = cluster
                .shell
                .run(&format!("{command} erase {name} r{held_number} --reason r --yes"));
            assert!(output.status != 0 && output.stderr.contains("legal hold"), "{output:?}");
            // On a busy machine, the removal can take longer than a client waits. The call may be repeated.
            let erase = format!("{command} erase {name} r{erased_number} --reason r --yes");
            wait::until(&erase, || {
                let output = cluster.shell.run(&erase);
                assert!(output.status == 0 || output.stderr.contains("timeout"), "{output:?}");
                output.status == 0
            });
        }
    }

    /// Erases and moves once more. Then no erased text may stay in the archive, and each node reads all other records.
    pub fn check_at_end(&mut self, cluster: &MixedVersionCluster) {
        self.hold_and_erase(cluster);
        self.add_segment();
        self.await_archived_segments(cluster);
        for ((name, _), round) in
            COLLECTIONS.iter().flat_map(|it| (0..self.rounds).map(move |n| (it, n)))
        {
            let text = secret_text(name, 2 * round + 1);
            wait::until(&format!("{text} leaves the archive"), || !is_in_archive(cluster, &text));
        }
        for ((name, _), node_index) in
            COLLECTIONS.iter().flat_map(|it| [0, 1, 2].map(|node_index| (it, node_index)))
        {
            let options = ConnectOptions::new().reads(Reads::Linearizable);
            let collection = options.connect(&cluster.url(node_index)).unwrap().collection(name);
            for n in 0..self.record_count {
                let text = secret_text(name, n);
                let result = collection.get(&format!("r{n}"));
                if n % 2 == 1 && n < 2 * self.rounds {
                    assert_eq!(result.unwrap_err().code(), Code::Erased, "{name} {n}");
                } else {
                    assert_eq!(
                        result.unwrap().unwrap().document.text("text").unwrap(),
                        Some(&*text)
                    );
                }
            }
        }
    }
}

/// Whether a file below the archive's folder contains `text`.
fn is_in_archive(cluster: &MixedVersionCluster, text: &str) -> bool {
    // With another status, a file was deleted during the search.
    cluster.shell.run(&format!("grep -rqF {text} archive")).status != 1
}
