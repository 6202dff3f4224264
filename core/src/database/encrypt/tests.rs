mod nonces;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::*;
use crate::disk::Vfs;
use crate::disk::simulated::{CrashMode, SimDisk};
use crate::host::Host;
use crate::host::simulated::SimClock;
use crate::{Db, Options, VerifyOptions, doc};

const SECRET_TEXT: &str = "a marked text that nobody may read";
const NOW_US: i64 = 1_797_000_000_000_000;

fn simulated_host(disk: &SimDisk, seed: u64) -> Host {
    Host::simulated(Arc::new(disk.clone()), SimClock::new(NOW_US), seed)
}

fn simulated_options(disk: &SimDisk, key: Option<&MasterKey>, seed: u64) -> Options {
    let options = Options::new().host(simulated_host(disk, seed));
    match key {
        Some(key) => options.master_key(key.clone()),
        None => options,
    }
}

fn new_master_key() -> MasterKey {
    MasterKey::new(&MasterKey::generate())
}

fn files_with_plaintext(disk: &SimDisk) -> Vec<PathBuf> {
    let secret_bytes = SECRET_TEXT.as_bytes();
    let contains_secret = |path: &PathBuf| {
        disk.read_file(path).windows(secret_bytes.len()).any(|it| it == secret_bytes)
    };
    disk.files().into_iter().filter(contains_secret).collect()
}

fn insert_records(db: &Db, keys: std::ops::Range<u32>) {
    let events = db.collection("default");
    for key in keys {
        events
            .insert((format!("{SECRET_TEXT} {key:03}"), doc! { "text": SECRET_TEXT, "n": key }))
            .unwrap();
    }
}

fn assert_intact(db: &Db, count: u64) {
    let events = db.collection("default");
    assert_eq!(events.count().unwrap(), count);
    assert!(events.get(&format!("{SECRET_TEXT} 000")).unwrap().is_some());
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{report:?}");
}

#[test]
fn a_marked_text_is_in_no_file_of_an_encrypted_database_nor_of_its_backup() {
    let disk = SimDisk::new();
    let key = new_master_key();
    let db = simulated_options(&disk, Some(&key), 1).open("db").unwrap();
    insert_records(&db, 0..40);
    db.rotate_memtable("default").unwrap();
    db.run_background().unwrap();
    insert_records(&db, 40..50);
    db.make_restart_point().unwrap();
    insert_records(&db, 50..60);
    db.backup("backup").unwrap();
    assert_eq!(files_with_plaintext(&disk), Vec::<PathBuf>::new());
    let crash_image = disk.process_crash_image();
    assert_intact(&simulated_options(&crash_image, Some(&key), 2).open("db").unwrap(), 60);
    db.close().unwrap();
    assert_eq!(files_with_plaintext(&disk), Vec::<PathBuf>::new());
    assert_intact(&simulated_options(&disk, Some(&key), 3).open("db").unwrap(), 60);

    simulated_options(&disk, Some(&key), 4).restore("backup", "again", &[]).unwrap();
    assert_intact(&simulated_options(&disk, Some(&key), 5).open("again").unwrap(), 60);
    assert_eq!(files_with_plaintext(&disk), Vec::<PathBuf>::new());
}

#[test]
fn an_unfinished_file_whose_beginning_is_damaged_is_removed() {
    let disk = SimDisk::new();
    let key = new_master_key();
    let db = simulated_options(&disk, Some(&key), 1).open("db").unwrap();
    insert_records(&db, 0..40);
    db.close().unwrap();
    let is_segment = |path: &PathBuf| path.ends_with("blockchain_000001.dat");
    let segment = disk.files().into_iter().find(is_segment).unwrap();
    // A power loss can leave a part of the first sector of a new file.
    let mut torn_header = disk.read_file(&segment)[..128].to_vec();
    torn_header[100..].fill(0);
    let unfinished_path = segment.with_file_name("blockchain_000002.dat");
    disk.write_file(&unfinished_path, torn_header);
    assert_intact(&simulated_options(&disk, Some(&key), 2).open("db").unwrap(), 40);
    assert!(!disk.files().contains(&unfinished_path));
}

#[test]
fn a_database_without_its_master_key_is_refused_with_advice() {
    let disk = SimDisk::new();
    let key = new_master_key();
    let db = simulated_options(&disk, Some(&key), 1).open("db").unwrap();
    insert_records(&db, 0..3);
    db.backup("backup").unwrap();
    db.close().unwrap();
    for read_only in [false, true] {
        let error = simulated_options(&disk, None, 2).read_only(read_only).open("db").unwrap_err();
        assert_eq!(error.code(), Code::InvalidArgument);
        assert!(error.detail().contains("BLOCKDB_MASTER_KEY"), "{error}");
        let wrong_key_options =
            simulated_options(&disk, Some(&new_master_key()), 2).read_only(read_only);
        let error = wrong_key_options.open("db").unwrap_err();
        assert!(error.detail().contains("wrong master key"), "{error}");
    }
    let error = simulated_options(&disk, None, 3).restore("backup", "again", &[]).unwrap_err();
    assert!(error.detail().contains("BLOCKDB_MASTER_KEY"), "{error}");
    assert_intact(&simulated_options(&disk, Some(&key), 4).open("db").unwrap(), 3);
}

#[test]
fn a_database_is_encrypted_while_it_is_in_use_and_a_crash_at_any_step_loses_nothing() {
    let disk = SimDisk::new();
    let key = new_master_key();
    let db = simulated_options(&disk, None, 1).open("db").unwrap();
    insert_records(&db, 0..20);
    db.backup("backup").unwrap();
    db.close().unwrap();
    let db = simulated_options(&disk, Some(&key), 2).open("db").unwrap();
    insert_records(&db, 20..30);
    assert!(!files_with_plaintext(&disk).is_empty());
    assert!(!db.database().encryptor().status().unwrap().is_encrypted);

    let observer_key = key.clone();
    disk.set_observer(Some(Arc::new(move |disk, op| {
        if !crate::cases::should_run_case(5, op.index) {
            return;
        }
        let image =
            disk.crash_image(CrashMode::WITH_RELIABLE_SYNC[op.index as usize % 4], op.index);
        let db = simulated_options(&image, Some(&observer_key), 100 + op.index).open("db").unwrap();
        assert_intact(&db, 30);
        let status = db.database().encryptor().encrypt(&mut |_| {}).unwrap();
        assert_eq!((status.is_encrypted, status.files_left), (true, 0), "{op:?}");
        assert_intact(&db, 30);
        let plaintext_files: Vec<PathBuf> = files_with_plaintext(&image)
            .into_iter()
            .filter(|path| path.starts_with("/db"))
            .collect();
        assert_eq!(plaintext_files, Vec::<PathBuf>::new(), "{op:?}");
    })));
    let mut progress_calls = 0;
    db.database().encryptor().encrypt(&mut |_| progress_calls += 1).unwrap();
    disk.set_observer(None);
    assert!(progress_calls > 5);
    insert_records(&db, 30..40);
    assert_intact(&db, 40);
    // The next backup encrypts the files of the earlier one.
    assert!(files_with_plaintext(&disk).iter().all(|path| path.starts_with("/backup")));
    db.backup("backup").unwrap();
    assert_eq!(files_with_plaintext(&disk), Vec::<PathBuf>::new());
}

#[test]
fn a_backup_whose_folder_was_moved_away_and_its_successor_both_have_their_keys() {
    let disk = SimDisk::new();
    let key = new_master_key();
    let db = simulated_options(&disk, Some(&key), 1).open("db").unwrap();
    insert_records(&db, 0..10);
    db.backup("backup").unwrap();
    disk.rename(Path::new("backup"), Path::new("moved")).unwrap();
    db.backup("backup").unwrap();
    for (seed, backup) in [(2, "moved"), (3, "backup")] {
        let dir = format!("from_{backup}");
        simulated_options(&disk, Some(&key), seed).restore(backup, &dir, &[]).unwrap();
        assert_intact(&simulated_options(&disk, Some(&key), seed + 10).open(&dir).unwrap(), 10);
    }
}

#[test]
fn another_master_key_opens_the_database_and_its_next_backup() {
    let disk = SimDisk::new();
    let [old_key, new_key] = [(); 2].map(|()| new_master_key());
    let db = simulated_options(&disk, Some(&old_key), 1).open("db").unwrap();
    insert_records(&db, 0..10);
    db.backup("backup").unwrap();
    let keys = [old_key.clone(), new_key.clone()];
    let dir = Path::new("db");
    disk.set_observer(Some(Arc::new(move |disk, op| {
        let image = disk.crash_image(CrashMode::LostDirEntries, op.index);
        let open_results = keys.iter().enumerate().map(|(number, key)| {
            simulated_options(&image, Some(key), 100 + number as u64)
                .open(dir)
                .map(|db| assert_intact(&db, 10))
        });
        assert_eq!(open_results.filter(Result::is_ok).count(), 1, "{op:?}");
    })));
    db.database().encryptor().rotate_master_key(new_key.clone()).unwrap();
    disk.set_observer(None);
    insert_records(&db, 10..20);
    db.backup("backup").unwrap();
    db.close().unwrap();
    let error = simulated_options(&disk, Some(&old_key), 2).open("db").unwrap_err();
    assert!(error.detail().contains("was replaced at 2026-"), "{error}");
    assert_intact(&simulated_options(&disk, Some(&new_key), 3).open("db").unwrap(), 20);
    simulated_options(&disk, Some(&new_key), 4).restore("backup", "again", &[]).unwrap();
}

#[test]
fn a_crash_at_any_step_of_the_first_backup_with_another_master_key_leaves_a_whole_one() {
    let disk = SimDisk::new();
    let key_texts = [(); 2].map(|()| MasterKey::generate());
    let both_keys = MasterKey::new(&format!("{} {}", *key_texts[0], *key_texts[1]));
    let db = simulated_options(&disk, Some(&MasterKey::new(&key_texts[0])), 1).open("db").unwrap();
    insert_records(&db, 0..10);
    db.backup("backup").unwrap();
    db.database().encryptor().rotate_master_key(both_keys.clone()).unwrap();
    insert_records(&db, 10..20);
    disk.set_observer(Some(Arc::new(move |disk, op| {
        if !crate::cases::should_run_case(5, op.index) {
            return;
        }
        let image = disk.process_crash_image();
        let options = simulated_options(&image, Some(&both_keys), 100 + op.index);
        let restore_result = options.restore("backup", "again", &[]);
        assert!(restore_result.is_ok(), "{op:?}: {restore_result:?}");
    })));
    db.backup("backup").unwrap();
    disk.set_observer(None);
}

#[test]
fn an_unreadable_master_key_interrupts_the_encryption_and_disables_no_writes() {
    let disk = SimDisk::new();
    let key_text = MasterKey::generate();
    let path = Path::new("key");
    let db = simulated_options(&disk, None, 1).open("db").unwrap();
    insert_records(&db, 0..5);
    db.close().unwrap();
    disk.write_file(path, key_text.as_bytes());
    let db = simulated_options(&disk, Some(&MasterKey::file(path)), 2).open("db").unwrap();
    let encrypt_result = db.database().encryptor().encrypt(&mut |_| {
        // A folder cannot be read as a file.
        if disk.unlink(path).is_ok() {
            disk.create_dir(path).unwrap();
        }
    });
    assert_eq!(encrypt_result.unwrap_err().code(), Code::InvalidArgument);
    insert_records(&db, 5..10);
    disk.remove_dir(path).unwrap();
    disk.write_file(path, key_text.as_bytes());
    db.database().encryptor().encrypt(&mut |_| {}).unwrap();
    assert_intact(&db, 10);
}
