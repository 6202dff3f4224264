//! Legal holds, erasures and moves of archived records while two builds run in one cluster.

use blockdb::{Code, ConnectOptions, Db, Reads, doc};
use blockdb_test_support::wait;

use super::Mixed;

/// The collections, each with its group. The test chooses the leader of group 0, and the cluster that of the other one.
const COLLECTIONS: [(&str, u32); 2] = [("letters", 0), ("scans", 1)];
/// So many documents close a segment.
const SEGMENT_RECORDS: u64 = 44;

/// What was done to each of the collections.
pub struct Archived {
    db: Db,
    /// The number of records.
    count: u64,
    /// The number of rounds. Round `n` holds record `2 * n`, and erases the next one.
    rounds: u64,
}

fn secret(name: &str, n: u64) -> String {
    format!("{name}-{n}-secret.")
}

impl Archived {
    /// Lets the earlier build move a segment of each collection to the archive.
    pub fn fill(mixed: &Mixed) -> Archived {
        for (name, group) in COLLECTIONS {
            mixed.older(&format!("create {name} --block-records 2 --group {group}"));
            mixed.older(&format!("configure {name} compression=none"));
        }
        let mut archived =
            Archived { db: Db::connect(&mixed.urls()).unwrap(), count: 0, rounds: 0 };
        archived.add_segment();
        archived.await_moves(mixed);
        assert!(COLLECTIONS.iter().all(|(name, _)| is_in_archive(mixed, &secret(name, 1))));
        archived
    }

    /// Adds records that close a further segment.
    pub fn add_segment(&mut self) {
        let before = self.count;
        self.count += SEGMENT_RECORDS;
        for (name, _) in COLLECTIONS {
            for n in before..self.count {
                let document = doc! { "text": secret(name, n), "pad": "x".repeat(200_000) };
                self.db.collection(name).insert((format!("r{n}"), document)).unwrap();
            }
        }
    }

    /// Waits until each node has moved all closed segments.
    fn await_moves(&self, mixed: &Mixed) {
        for ((name, _), at) in COLLECTIONS.iter().flat_map(|it| [0, 1, 2].map(|at| (it, at))) {
            let local = ConnectOptions::new().reads(Reads::Local).connect(&mixed.url(at)).unwrap();
            wait::until(&format!("node {} moves a segment of {name}", at + 1), || {
                let archive = local.collection(name).describe().unwrap().archive;
                archive.is_some_and(|it| it.segments >= self.count / SEGMENT_RECORDS)
            });
        }
    }

    /// Holds an archived record and erases another one, with the earlier command and with this one in turn.
    pub fn hold_and_erase(&mut self, mixed: &Mixed) {
        let held = 2 * self.rounds;
        let erased = 2 * self.rounds + 1;
        let program = [&mixed.older, "blockdb"][self.rounds as usize % 2];
        let command = format!("'{program}' --db {}", mixed.urls());
        self.rounds += 1;
        for (name, _) in COLLECTIONS {
            mixed.shell.ok(&format!("{command} hold set {name} case-{held} --key r{held}"));
            let ran = mixed.shell.run(&format!("{command} erase {name} r{held} --reason r --yes"));
            assert!(ran.status != 0 && ran.stderr.contains("legal hold"), "{ran:?}");
            // On a busy machine, the removal can take longer than a client waits. The call may be repeated.
            let erase = format!("{command} erase {name} r{erased} --reason r --yes");
            wait::until(&erase, || {
                let ran = mixed.shell.run(&erase);
                assert!(ran.status == 0 || ran.stderr.contains("timeout"), "{ran:?}");
                ran.status == 0
            });
        }
    }

    /// Erases and moves once more. Then no erased text may stay in the archive, and each node reads all other records.
    pub fn check_at_end(&mut self, mixed: &Mixed) {
        self.hold_and_erase(mixed);
        self.add_segment();
        self.await_moves(mixed);
        for ((name, _), round) in
            COLLECTIONS.iter().flat_map(|it| (0..self.rounds).map(move |n| (it, n)))
        {
            let text = secret(name, 2 * round + 1);
            wait::until(&format!("{text} leaves the archive"), || !is_in_archive(mixed, &text));
        }
        for ((name, _), at) in COLLECTIONS.iter().flat_map(|it| [0, 1, 2].map(|at| (it, at))) {
            let options = ConnectOptions::new().reads(Reads::Linearizable);
            let records = options.connect(&mixed.url(at)).unwrap().collection(name);
            for n in 0..self.count {
                let text = secret(name, n);
                let found = records.get(&format!("r{n}"));
                if n % 2 == 1 && n < 2 * self.rounds {
                    assert_eq!(found.unwrap_err().code(), Code::Erased, "{name} {n}");
                } else {
                    assert_eq!(
                        found.unwrap().unwrap().document.text("text").unwrap(),
                        Some(&*text)
                    );
                }
            }
        }
    }
}

/// Whether a file below the archive's folder contains `text`.
fn is_in_archive(mixed: &Mixed, text: &str) -> bool {
    // With another status, a file was deleted during the search.
    mixed.shell.run(&format!("grep -rqF {text} archive")).status != 1
}
