//! Damage in the local copy must not reach the bucket. A backup is written to this copy first, and then
//! uploaded in parts. The folder `place` serves as the bucket.

use std::fs::File;

use blockdb::internals::host::Host;

use super::*;

/// Flips a bit in the middle of a file. Like a fault of the disk, this keeps the time of its last change.
fn flip_bit(path: &Path) {
    let modified = path.metadata().unwrap().modified().unwrap();
    let mut bytes = std::fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(path, bytes).unwrap();
    File::options().write(true).open(path).unwrap().set_modified(modified).unwrap();
}

fn truncate_half(path: &Path) {
    let file = File::options().write(true).open(path).unwrap();
    file.set_len(file.metadata().unwrap().len() / 2).unwrap();
}

fn remove(path: &Path) {
    std::fs::remove_file(path).unwrap();
}

impl BackupFixture {
    /// The files of the local copy that have content, in order.
    fn local_copy_files(&self) -> Vec<PathBuf> {
        let mut paths = list_files_recursively(&self.path("copy/current"));
        paths.retain(|path| !path.ends_with("LOCK") && path.metadata().unwrap().len() > 0);
        paths.sort();
        paths
    }

    fn largest_local_copy_file(&self) -> PathBuf {
        self.local_copy_files()
            .into_iter()
            .max_by_key(|path| path.metadata().unwrap().len())
            .unwrap()
    }

    /// Adds the record `large`, which makes a segment of more than one part.
    fn insert_large_record(&self) {
        let mut bytes = vec![0; 9 << 20];
        Host::real().random.fill(&mut bytes);
        self.db
            .collection("default")
            .insert(("large", doc! { "bytes": bytes::Bytes::from(bytes) }))
            .unwrap();
    }
}

#[tokio::test]
async fn each_damaged_file_of_the_copy_is_fetched_again_with_and_without_a_restart() {
    let fixture = BackupFixture::new();
    let mut cache = LocalCopyCache::default();
    let plan = fixture.plan_with_local_copy("copy");
    fixture.insert("a");
    let first_backup_us = fixture.back_up(&plan, &mut cache).await.unwrap();
    let mut round = 0;
    for file in fixture.local_copy_files() {
        for (damage, should_restart) in [
            (flip_bit as fn(&Path), true),
            (flip_bit, false),
            (truncate_half, true),
            (remove, true),
        ] {
            round += 1;
            damage(&file);
            if should_restart {
                cache = LocalCopyCache::default();
            }
            fixture.insert(&format!("k{round}"));
            fixture.back_up(&plan, &mut cache).await.unwrap();
        }
        assert_eq!(
            fixture.restore_keys(&format!("new-{round}"), None).await,
            stored_keys(&fixture.db)
        );
        assert_eq!(
            fixture.restore_keys(&format!("old-{round}"), Some(first_backup_us)).await,
            key_set(&["a"])
        );
    }
}

#[tokio::test]
async fn damage_in_a_large_file_that_was_not_read_is_found_when_the_file_changes() {
    let fixture = BackupFixture::new();
    let mut cache = LocalCopyCache::default();
    let plan = fixture.plan_with_local_copy("copy");
    fixture.insert_large_record();
    for _ in 0..2 {
        fixture.back_up(&plan, &mut cache).await.unwrap();
    }
    flip_bit(&fixture.largest_local_copy_file());
    fixture.back_up(&plan, &mut cache).await.unwrap();
    fixture.insert("a");
    fixture.back_up(&plan, &mut cache).await.unwrap();
    assert_eq!(fixture.restore_keys("grown", None).await, key_set(&["a", "large"]));

    // An erasure also changes the beginning of a file.
    fixture.back_up(&plan, &mut cache).await.unwrap();
    let options = EraseOptions { reason: "a request".into(), ..EraseOptions::default() };
    fixture.db.collection("default").erase(&["large"], &options).unwrap();
    fixture.back_up(&plan, &mut cache).await.unwrap();
    assert_eq!(fixture.restore_keys("erased", None).await, key_set(&["a"]));
}

#[tokio::test]
async fn a_part_that_is_lost_in_the_bucket_is_not_replaced_by_a_damaged_one() {
    let fixture = BackupFixture::new();
    let mut cache = LocalCopyCache::default();
    let plan = fixture.plan_with_local_copy("copy");
    fixture.insert_large_record();
    fixture.back_up(&plan, &mut cache).await.unwrap();
    let last_backup_us = fixture.back_up(&plan, &mut cache).await.unwrap();
    flip_bit(&fixture.largest_local_copy_file());
    let parts = list_files_recursively(&fixture.path("place/parts")).into_iter();
    remove(&parts.max_by_key(|path| path.metadata().unwrap().len()).unwrap());
    for expected in ["differs from its hash", "a new prefix"] {
        let error = fixture.back_up(&plan, &mut cache).await.unwrap_err();
        assert!(error.code() == Code::Corrupt && error.to_string().contains(expected), "{error}");
    }
    assert_eq!(fixture.newest_backup_us().await, Some(last_backup_us));
}

#[tokio::test]
async fn damage_in_blocks_that_an_interrupted_backup_has_copied_is_not_stored() {
    let fixture = BackupFixture::new();
    let plan = fixture.plan_with_local_copy("copy");
    std::fs::create_dir(fixture.path("copy")).unwrap();
    std::fs::write(fixture.path("copy/id"), "own").unwrap();
    // The first round has no backup in the bucket, and the second one has.
    for key in ["a", "b"] {
        fixture.insert(key);
        fixture.db.backup(fixture.path("copy/current")).unwrap();
        let is_segment = |path: &&PathBuf| path.to_string_lossy().contains("blockchain_");
        fixture.local_copy_files().iter().filter(is_segment).for_each(|path| flip_bit(path));
        fixture.back_up(&plan, &mut LocalCopyCache::default()).await.unwrap();
        assert_eq!(fixture.restore_keys(key, None).await, stored_keys(&fixture.db));
    }
}
