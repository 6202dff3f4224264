//! Damage in the local copy must not reach the bucket.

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

impl Setup {
    /// The files of the local copy that have content, in order.
    fn copy_files(&self) -> Vec<PathBuf> {
        let mut all = files(&self.path("copy/current"));
        all.retain(|path| !path.ends_with("LOCK") && path.metadata().unwrap().len() > 0);
        all.sort();
        all
    }

    fn largest_copy_file(&self) -> PathBuf {
        self.copy_files().into_iter().max_by_key(|path| path.metadata().unwrap().len()).unwrap()
    }

    /// Adds the record `large`, which makes a segment of more than one part.
    fn add_large(&self) {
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
    let setup = Setup::new();
    let mut cache = LocalCopyCache::default();
    let plan = setup.plan("copy");
    setup.insert("a");
    let first_us = setup.back_up(&plan, &mut cache).await.unwrap();
    let mut round = 0;
    for file in setup.copy_files() {
        for (damage, restarts) in [
            (flip_bit as fn(&Path), true),
            (flip_bit, false),
            (truncate_half, true),
            (remove, true),
        ] {
            round += 1;
            damage(&file);
            if restarts {
                cache = LocalCopyCache::default();
            }
            setup.insert(&format!("k{round}"));
            setup.back_up(&plan, &mut cache).await.unwrap();
        }
        assert_eq!(setup.restore_keys(&format!("new-{round}"), None).await, keys(&setup.db));
        assert_eq!(
            setup.restore_keys(&format!("old-{round}"), Some(first_us)).await,
            key_set(&["a"])
        );
    }
}

#[tokio::test]
async fn damage_in_a_large_file_that_was_not_read_is_found_when_the_file_changes() {
    let setup = Setup::new();
    let mut cache = LocalCopyCache::default();
    let plan = setup.plan("copy");
    setup.add_large();
    for _ in 0..2 {
        setup.back_up(&plan, &mut cache).await.unwrap();
    }
    flip_bit(&setup.largest_copy_file());
    setup.back_up(&plan, &mut cache).await.unwrap();
    setup.insert("a");
    setup.back_up(&plan, &mut cache).await.unwrap();
    assert_eq!(setup.restore_keys("grown", None).await, key_set(&["a", "large"]));

    // An erasure also changes the beginning of a file.
    setup.back_up(&plan, &mut cache).await.unwrap();
    let options = EraseOptions { reason: "a request".into(), ..EraseOptions::default() };
    setup.db.collection("default").erase(&["large"], &options).unwrap();
    setup.back_up(&plan, &mut cache).await.unwrap();
    assert_eq!(setup.restore_keys("erased", None).await, key_set(&["a"]));
}

#[tokio::test]
async fn a_part_that_is_lost_in_the_bucket_is_not_replaced_by_a_damaged_one() {
    let setup = Setup::new();
    let mut cache = LocalCopyCache::default();
    let plan = setup.plan("copy");
    setup.add_large();
    setup.back_up(&plan, &mut cache).await.unwrap();
    let last_us = setup.back_up(&plan, &mut cache).await.unwrap();
    flip_bit(&setup.largest_copy_file());
    let parts = files(&setup.path("place/parts")).into_iter();
    remove(&parts.max_by_key(|path| path.metadata().unwrap().len()).unwrap());
    for expected in ["differs from its hash", "a new prefix"] {
        let error = setup.back_up(&plan, &mut cache).await.unwrap_err();
        assert!(error.code() == Code::Corrupt && error.to_string().contains(expected), "{error}");
    }
    assert_eq!(setup.newest().await, Some(last_us));
}

#[tokio::test]
async fn damage_in_blocks_that_an_interrupted_backup_has_copied_is_not_stored() {
    let setup = Setup::new();
    let plan = setup.plan("copy");
    std::fs::create_dir(setup.path("copy")).unwrap();
    std::fs::write(setup.path("copy/id"), "own").unwrap();
    // The first round has no backup in the bucket, and the second one has.
    for key in ["a", "b"] {
        setup.insert(key);
        setup.db.backup(setup.path("copy/current")).unwrap();
        let is_segment = |path: &&PathBuf| path.to_string_lossy().contains("blockchain_");
        setup.copy_files().iter().filter(is_segment).for_each(|path| flip_bit(path));
        setup.back_up(&plan, &mut LocalCopyCache::default()).await.unwrap();
        assert_eq!(setup.restore_keys(key, None).await, keys(&setup.db));
    }
}
