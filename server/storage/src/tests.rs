//! Object storages in folders. `cargo xtask` tests buckets with a real service.

#![allow(clippy::disallowed_methods, reason = "tests use real files")]

use std::fs;

use super::*;

fn open_storage(folder: &Path) -> ObjectStorage {
    let address = folder.join("checkpoints");
    ObjectStorage::open(address.to_str().unwrap(), &ObjectStoreOptions::default()).unwrap()
}

#[tokio::test]
async fn objects_are_stored_replaced_listed_and_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open_storage(folder.path());
    assert_eq!(storage.list("").await.unwrap(), []);
    assert_eq!(storage.get("a/1").await.unwrap(), None);
    assert!(storage.put_if_absent("a/1", "one".into()).await.unwrap());
    assert!(!storage.put_if_absent("a/1", "two".into()).await.unwrap());
    assert_eq!(storage.get("a/1").await.unwrap(), Some("one".into()));
    storage.put("a/1", "three".into()).await.unwrap();
    storage.put("ab", "".into()).await.unwrap();
    let list = async |prefix: &str| {
        let items = storage.list(prefix).await.unwrap();
        items.into_iter().map(|item| (item.name, item.bytes)).collect::<Vec<_>>()
    };
    assert_eq!(list("").await, [("a/1".to_owned(), 5), ("ab".to_owned(), 0)]);
    assert_eq!(list("a").await, [("a/1".to_owned(), 5)]);
    storage.delete("a/1").await.unwrap();
    storage.delete("a/1").await.unwrap();
    assert_eq!(list("a").await, []);
}

#[tokio::test]
async fn files_are_copied_in_both_directions() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open_storage(folder.path());
    let from = folder.path().join("from");
    let to = folder.path().join("new/to");
    assert!(!storage.get_file("backup", &to).await.unwrap() && !to.exists());
    fs::write(&from, vec![7; 100_000]).unwrap();
    storage.put_file("backup", &from).await.unwrap();
    assert!(storage.get_file("backup", &to).await.unwrap());
    assert_eq!(fs::read(&to).unwrap(), vec![7; 100_000]);
    let missing = storage.put_file("other", &folder.path().join("missing")).await.unwrap_err();
    assert!(missing.to_string().contains("missing"), "{missing}");
    assert_eq!(storage.get("other").await.unwrap(), None);
}

#[tokio::test]
async fn an_unfinished_file_is_not_listed_as_an_object() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open_storage(folder.path());
    storage.put("a", "one".into()).await.unwrap();
    fs::write(folder.path().join("checkpoints/.blockdb-put-x"), "half").unwrap();
    assert_eq!(storage.list("").await.unwrap().len(), 1);
    assert!(storage.get(".blockdb-put-x").await.is_err());
}

#[tokio::test]
async fn the_files_of_interrupted_writes_are_found_and_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open_storage(folder.path());
    storage.put("a/b/1", "one".into()).await.unwrap();
    let unfinished = [".blockdb-put-x", "a/b/.blockdb-put-y"];
    for name in unfinished {
        fs::write(folder.path().join("checkpoints").join(name), "half").unwrap();
    }
    // Leftovers are stored but not listed as objects. In a folder, they are the temporary files of writes.
    assert_eq!(storage.list_unlisted_remnants("a").await.unwrap(), unfinished[1..]);
    assert_eq!(storage.list_unlisted_remnants("").await.unwrap(), unfinished);
    for name in unfinished {
        storage.delete_versions(name).await.unwrap();
    }
    assert!(storage.list_unlisted_remnants("").await.unwrap().is_empty());
    assert_eq!(storage.list("").await.unwrap().len(), 1);
    for outside in ["../.blockdb-put-x", "/.blockdb-put-x", ".blockdb-put-x/../../a"] {
        assert!(storage.delete_versions(outside).await.is_err(), "{outside}");
    }
}

#[tokio::test]
async fn only_direct_subfolders_are_listed_and_a_folder_makes_no_copies() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open_storage(folder.path());
    assert!(storage.list_folders("").await.unwrap().is_empty());
    for name in ["top", "b/1", "a/y/z/1", "a/x/1", "a/1"] {
        storage.put(name, "one".into()).await.unwrap();
    }
    assert_eq!(storage.list_folders("").await.unwrap(), ["a", "b"]);
    assert_eq!(storage.list_folders("a/").await.unwrap(), ["a/x", "a/y"]);
    assert!(!storage.copy_from(&storage, "top", "copy").await.unwrap());
    assert_eq!(storage.get("copy").await.unwrap(), None);
}

#[test]
fn options_that_cannot_work_are_refused_without_credentials_in_the_message() {
    let options = ObjectStoreOptions {
        endpoint: Some("http://user:hidden@127.0.0.1:1".to_owned()),
        access_key_id: Some("key".to_owned()),
        secret_access_key: Some("hidden".to_owned()),
        retain_days: Some(1),
        ..ObjectStoreOptions::default()
    };
    let open_error_text = |address: &str, options: &ObjectStoreOptions| {
        let error = ObjectStorage::open(address, options).unwrap_err().to_string();
        assert!(!error.contains("hidden") && error.contains(address), "{error}");
        error
    };
    assert!(open_error_text("s3://audit", &options).contains("endpoint"));
    assert!(open_error_text("/audit", &options).contains("S3 bucket"));
    let options = ObjectStoreOptions { secret_access_key: None, ..options };
    assert!(open_error_text("s3://audit", &options).contains("AWS_ACCESS_KEY_ID"));
    assert!(!format!("{:?}", ObjectStoreOptions { endpoint: None, ..options }).contains("key\""));
}
