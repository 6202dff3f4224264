//! Tests of the state of a witness: power losses, forks and damage.

use std::sync::Arc;

use blockdb::internals::disk::simulated::{CrashMode, SimDisk};
use blockdb::internals::host::simulated::SimClock;
use blockdb::proof::{AddCheckpoint, Frontier, Hash, KeyKind, SigningKey, hash_leaf};

use super::*;

const ORIGIN: &str = "log.example/orders";
const START_US: i64 = 1_767_225_600_000_000;

fn open_store(disk: &SimDisk) -> WitnessStore {
    let host = Host::simulated(Arc::new(disk.clone()), SimClock::new(START_US), 7);
    WitnessStore::open(&host, Path::new("/witness"), Some("witness.example")).unwrap()
}

/// The root of `size` leaves of one of several histories, which differ from leaf 2 on.
fn tree_root(history_id: u8, size: u64) -> Hash {
    let mut tree = Frontier::new();
    (0..size).for_each(|leaf| {
        tree.push(hash_leaf(&[if leaf < 2 { 0 } else { history_id }, leaf as u8]))
    });
    tree.root()
}

/// A signed checkpoint. Only the paths from 0, and from 1 or 2 to the next size, are needed here.
fn submission(history_id: u8, old_size: u64, size: u64) -> Submission {
    let key = SigningKey::from_seed(ORIGIN, KeyKind::Log, &[3; 32]).unwrap();
    let checkpoint = Checkpoint::new(ORIGIN, size, tree_root(history_id, size)).unwrap();
    let leaf = |leaf: u64| hash_leaf(&[if leaf < 2 { 0 } else { history_id }, leaf as u8]);
    let path = match (old_size, size) {
        (1, 2) => vec![leaf(1)],
        (2, 3) => vec![leaf(2)],
        _ => Vec::new(),
    };
    let note = checkpoint.sign(&[&key]).unwrap().to_string();
    let request = AddCheckpoint { old_size, path, note }.to_string();
    Submission::read(&request, |_| vec![key.verifier()]).unwrap()
}

fn cosign_status(store: &WitnessStore, submission: &Submission) -> u16 {
    store
        .cosign(submission, &AcceptedLogs::default())
        .unwrap()
        .map_or_else(|refusal| refusal.status(), |_| 200)
}

/// The files with evidence.
fn evidence_files(disk: &SimDisk) -> Vec<String> {
    let files = disk.files().into_iter().map(|file| file.display().to_string());
    files.filter(|file| file.contains(".evidence-")).collect()
}

#[test]
fn a_log_that_shrinks_or_forks_is_refused_and_both_notes_are_kept() {
    let disk = SimDisk::new();
    let store = open_store(&disk);
    for (old_size, size) in [(0, 1), (1, 2), (2, 3)] {
        assert_eq!(cosign_status(&store, &submission(1, old_size, size)), 200);
    }
    assert_eq!(cosign_status(&store, &submission(1, 3, 3)), 200, "the same checkpoint again");
    // An outdated request contradicts nothing.
    assert_eq!(cosign_status(&store, &submission(1, 1, 2)), 409);
    assert!(evidence_files(&disk).is_empty());

    let fork = submission(2, 3, 3);
    assert_eq!(cosign_status(&store, &fork), 422);
    assert_eq!(cosign_status(&store, &fork), 422);
    let [file] = &evidence_files(&disk)[..] else { panic!("{:?}", evidence_files(&disk)) };
    assert!(file.ends_with(".fork.evidence-1"), "{file}");
    let evidence_text = String::from_utf8(disk.read_file(file)).unwrap();
    assert!(evidence_text.contains(&fork.note.to_string()), "{evidence_text}");
    assert!(
        evidence_text.contains("witness.example") && evidence_text.ends_with("end\n"),
        "{evidence_text}"
    );

    // The evidence is also kept if the request does not name the last size.
    assert_eq!(cosign_status(&store, &submission(3, 0, 3)), 409);
    assert_eq!(evidence_files(&disk).len(), 2);

    assert_eq!(cosign_status(&store, &submission(1, 3, 2)), 400, "it has shrunk");
    assert_eq!(cosign_status(&store, &submission(2, 3, 4)), 422, "no path connects them");
    assert_eq!(evidence_files(&disk).len(), 4);
}

#[test]
fn after_a_power_loss_no_other_tree_of_a_signed_size_is_signed() {
    let op_count = {
        let disk = SimDisk::new();
        let store = open_store(&disk);
        cosign_status(&store, &submission(1, 0, 2));
        cosign_status(&store, &submission(1, 2, 3));
        disk.op_count()
    };
    let mut signed_count = 0;
    for crash_op_index in 0..op_count {
        let disk = SimDisk::new();
        disk.crash_at_op(crash_op_index);
        let host = Host::simulated(Arc::new(disk.clone()), SimClock::new(START_US), 7);
        let mut signed_size = 0;
        if let Ok(store) = WitnessStore::open(&host, Path::new("/witness"), Some("witness.example"))
        {
            for (old_size, size) in [(0, 2), (2, 3)] {
                if let Ok(Ok(_)) =
                    store.cosign(&submission(1, old_size, size), &AcceptedLogs::default())
                {
                    signed_size = size;
                }
            }
        }
        signed_count += u64::from(signed_size > 0);
        for mode in CrashMode::WITH_RELIABLE_SYNC {
            // Another choice of lost writes for each operation.
            let store = open_store(&disk.crash_image(mode, crash_op_index));
            // The witness knows at least the last checkpoint whose signature has left it.
            let Ok(Err(Refusal::OtherSize(size))) =
                store.cosign(&submission(2, 1, 3), &AcceptedLogs::default())
            else {
                panic!("operation {crash_op_index}: another history was not refused");
            };
            assert!(size >= signed_size, "operation {crash_op_index}: {size} after {signed_size}");
            let fork_status = cosign_status(&store, &submission(2, size, 3));
            assert!(size < 3 || fork_status == 422, "operation {crash_op_index}: {fork_status}");
        }
    }
    assert!(signed_count > 0);
}

#[test]
fn a_damaged_checkpoint_is_an_error_and_not_a_new_log() {
    let disk = SimDisk::new();
    let store = open_store(&disk);
    assert_eq!(cosign_status(&store, &submission(1, 0, 2)), 200);
    let file = disk.files().into_iter().find(|file| file.starts_with("/witness/logs")).unwrap();
    // The size of the checkpoint.
    disk.flip_bits(&file, ORIGIN.len() as u64 + 1, 1);
    let error = store.cosign(&submission(2, 0, 3), &AcceptedLogs::default()).unwrap_err();
    assert_eq!(error.code(), Code::Corrupt);
}

#[test]
fn a_second_process_cannot_use_the_folder() {
    let disk = SimDisk::new();
    let first = open_store(&disk);
    let host = Host::simulated(Arc::new(disk.clone()), SimClock::new(START_US), 7);
    let open_second = || WitnessStore::open(&host, Path::new("/witness"), None);
    assert_eq!(open_second().unwrap_err().code(), Code::Locked);
    let keys = first.verifier_keys().to_vec();
    drop(first);
    assert_eq!(open_second().unwrap().verifier_keys(), keys);
}

#[test]
fn a_new_witness_gets_one_key_also_if_two_processes_ask_for_it() {
    let disk = SimDisk::new();
    let dir = Path::new("/witness");
    let host = Host::simulated(Arc::new(disk), SimClock::new(START_US), 7);
    let keys = || verifier_keys(&host, dir, Some("witness.example"));
    let other_lock = lock_folder(&*host.vfs, dir).unwrap();
    assert_eq!(keys().unwrap_err().code(), Code::Locked);
    drop(other_lock);
    let created = keys().unwrap();
    // Reading the keys needs no lock.
    let _running = WitnessStore::open(&host, dir, None).unwrap();
    assert_eq!(keys().unwrap(), created);
}
