//! Deleting all versions of an object, and the other requests of an archive: folders, leftovers and copies.
//! Leftovers are names that are not listed but still have content. Moto is a local mock of S3.

use blockdb::Code;
use blockdb_storage::backup::may_keep_deleted_parts;
use blockdb_storage::{ObjectStorage, ObjectStoreOptions};
use hyper::body::Incoming;
use hyper::{Method, Request};

use crate::moto::{Moto, ProxyFault, start_proxy};

/// Options that reach the server through a proxy with these faults.
async fn options_via_proxy(
    moto: &Moto,
    choose_fault: impl Fn(&Request<Incoming>) -> Option<ProxyFault> + Send + Sync + 'static,
) -> ObjectStoreOptions {
    let address = start_proxy(moto.options.endpoint.as_ref().unwrap(), choose_fault).await;
    ObjectStoreOptions { endpoint: Some(format!("http://{address}")), ..moto.options.clone() }
}

fn has_parameter(request: &Request<Incoming>, parameter: &str) -> bool {
    request.uri().query().is_some_and(|query| query.contains(parameter))
}

fn error_response(status: u16, code: &str) -> ProxyFault {
    ProxyFault::FakeResponse(
        status,
        format!("<Error><Code>{code}</Code><Message>No.</Message></Error>"),
    )
}

#[tokio::test]
#[ignore = "needs moto, which `cargo xtask test --only storage` installs"]
async fn an_object_from_before_versioning_leaves_no_version() {
    let mut moto = Moto::start();
    let storage = ObjectStorage::open("s3://plain/old", &moto.options).unwrap();
    for name in ["a/only", "a/replaced", "a/deleted", "a/deleted-not"] {
        storage.put(name, "secret".into()).await.unwrap();
    }
    moto.set_versioning("plain", "Enabled");
    storage.put("a/replaced", "newer".into()).await.unwrap();
    storage.delete("a/deleted").await.unwrap();
    assert_eq!(storage.list_unlisted_remnants("a").await.unwrap(), ["a/deleted"]);
    assert_eq!(storage.list_unlisted_remnants("").await.unwrap(), ["a/deleted"]);
    assert!(storage.list_unlisted_remnants("b").await.unwrap().is_empty());
    for name in ["a/only", "a/replaced", "a/deleted", "a/never"] {
        storage.delete_versions(name).await.unwrap();
    }
    assert_eq!(moto.versions("plain", "old/"), ["old/a/deleted-not"]);
    assert!(
        storage.list_unlisted_remnants("").await.unwrap().is_empty(),
        "no delete marker is left"
    );
}

#[tokio::test]
#[ignore = "needs moto, which `cargo xtask test --only storage` installs"]
async fn a_deletion_fails_with_its_cause_while_a_version_is_left() {
    let mut moto = Moto::start();
    let retention_options = ObjectStoreOptions { retain_days: Some(1), ..moto.options.clone() };
    let locked = ObjectStorage::open("s3://locked", &retention_options).unwrap();
    locked.put("a", "secret".into()).await.unwrap();
    let refused = locked.delete_versions("a").await.unwrap_err();
    assert!(refused.code() == Code::PermissionDenied && refused.detail().contains("object lock"));

    let open_with_fault = async |moto: &Moto, fault: ProxyFault| {
        let options = options_via_proxy(moto, move |it| {
            has_parameter(it, "versionId").then(|| fault.clone())
        })
        .await;
        ObjectStorage::open("s3://plain", &options).unwrap()
    };
    let denying_storage = open_with_fault(&moto, error_response(403, "AccessDenied")).await;
    let ignoring_storage = open_with_fault(&moto, ProxyFault::Status(204)).await;
    for name in ["a", "b", "c"] {
        denying_storage.put(name, "secret".into()).await.unwrap();
    }
    // Without versioning, the ordinary request is enough.
    denying_storage.delete_versions("a").await.unwrap();
    moto.set_versioning("plain", "Enabled");
    let refused = denying_storage.delete_versions("b").await.unwrap_err();
    assert!(refused.detail().contains("s3:DeleteObjectVersion"), "{refused}");
    let still_listed = ignoring_storage.delete_versions("c").await.unwrap_err();
    assert!(still_listed.detail().contains("still lists"), "{still_listed}");
    assert_eq!(denying_storage.list_unlisted_remnants("").await.unwrap(), ["b", "c"]);
}

#[tokio::test]
#[ignore = "needs moto, which `cargo xtask test --only storage` installs"]
async fn a_service_that_lists_no_versions_deletes_the_object() {
    let moto = Moto::start();
    let non_version_listing =
        "<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>";
    for fault in
        [ProxyFault::Status(501), ProxyFault::FakeResponse(200, non_version_listing.to_owned())]
    {
        let options = options_via_proxy(&moto, move |it| {
            has_parameter(it, "versions").then(|| fault.clone())
        })
        .await;
        let storage = ObjectStorage::open("s3://plain", &options).unwrap();
        storage.put("a", "secret".into()).await.unwrap();
        storage.delete_versions("a").await.unwrap();
        assert_eq!(storage.get("a").await.unwrap(), None);
        assert!(storage.list_unlisted_remnants("").await.unwrap().is_empty());
    }
}

#[tokio::test]
#[ignore = "needs moto, which `cargo xtask test --only storage` installs"]
async fn direct_subfolders_are_listed_also_if_the_service_ignores_the_delimiter() {
    let moto = Moto::start();
    let names = ["top", "b/1", "a/y/z/1", "a/x/1", "a/x/2", "a/1"];
    let delimiter_requiring_options = options_via_proxy(&moto, |it| {
        (it.method() == Method::GET && !has_parameter(it, "delimiter"))
            .then_some(ProxyFault::Status(400))
    });
    let options = delimiter_requiring_options.await;
    for address in ["s3://plain", "s3://locked/p/q"] {
        let storage = ObjectStorage::open(address, &options).unwrap();
        for name in names {
            storage.put(name, "one".into()).await.unwrap();
        }
        assert_eq!(storage.list_folders("").await.unwrap(), ["a", "b"]);
        assert_eq!(storage.list_folders("a").await.unwrap(), ["a/x", "a/y"]);
        assert!(storage.list_folders("b").await.unwrap().is_empty());
    }
    let metadata_xml = "<Size>1</Size><LastModified>2020-01-01T00:00:00Z</LastModified>";
    let keys = names
        .map(|name| format!("<Contents><Key>p/{name}</Key>{metadata_xml}</Contents>"))
        .concat();
    let flat_listing =
        ProxyFault::FakeResponse(200, format!("<ListBucketResult>{keys}</ListBucketResult>"));
    let options = options_via_proxy(&moto, move |_| Some(flat_listing.clone())).await;
    let storage = ObjectStorage::open("s3://plain/p", &options).unwrap();
    assert_eq!(storage.list_folders("").await.unwrap(), ["a", "b"]);
    assert_eq!(storage.list_folders("a").await.unwrap(), ["a/x", "a/y"]);
}

#[tokio::test]
#[ignore = "needs moto, which `cargo xtask test --only storage` installs"]
async fn an_object_is_copied_within_its_service_or_not_at_all() {
    let moto = Moto::start();
    let open_both = |options: &ObjectStoreOptions| {
        ["s3://plain/old", "s3://locked/new"]
            .map(|address| ObjectStorage::open(address, options).unwrap())
    };
    let [source, target] = open_both(&moto.options);
    let name = "a/b+c=d ü";
    source.put(name, "content".into()).await.unwrap();
    for storage in [&source, &target] {
        assert!(storage.copy_from(&source, name, "copy").await.unwrap());
        assert_eq!(storage.get("copy").await.unwrap(), Some("content".into()));
    }
    assert_eq!(target.copy_from(&source, "none", "x").await.unwrap_err().code(), Code::NotFound);
    let [other_endpoint_source, _] = open_both(&options_via_proxy(&moto, |_| None).await);
    assert!(!target.copy_from(&other_endpoint_source, name, "x").await.unwrap());

    let copy_with = async |fault: ProxyFault| {
        let choose_fault =
            move |it: &Request<_>| (it.method() == Method::PUT).then(|| fault.clone());
        let [source, target] = open_both(&options_via_proxy(&moto, choose_fault).await);
        target.copy_from(&source, name, "x").await
    };
    // A service that ignores the header of the copy responds as for an empty object.
    for fault in
        [error_response(403, "AccessDenied"), ProxyFault::Status(501), ProxyFault::Status(200)]
    {
        assert!(!copy_with(fault).await.unwrap());
    }
    let late_error = copy_with(error_response(200, "InternalError")).await.unwrap_err();
    assert!(
        late_error.code() == Code::Unavailable && late_error.detail().contains("InternalError"),
        "{late_error}"
    );
    assert_eq!(target.get("x").await.unwrap(), None);
}

#[tokio::test]
#[ignore = "needs moto, which `cargo xtask test --only storage` installs"]
async fn a_backup_knows_whether_its_bucket_may_keep_deleted_parts() {
    let mut moto = Moto::start();
    let storage = ObjectStorage::open("s3://plain/backup", &moto.options).unwrap();
    for name in ["parts/1-a/first", "parts/1-a/second"] {
        storage.put(name, "secret".into()).await.unwrap();
    }
    storage.delete("parts/1-a/first").await.unwrap();
    assert!(!may_keep_deleted_parts(&storage).await);
    let denying_options = options_via_proxy(&moto, |it| {
        has_parameter(it, "versions").then(|| error_response(403, "AccessDenied"))
    })
    .await;
    assert!(
        may_keep_deleted_parts(
            &ObjectStorage::open("s3://plain/backup", &denying_options).unwrap()
        )
        .await
    );

    moto.set_versioning("plain", "Enabled");
    storage.delete("parts/1-a/second").await.unwrap();
    assert!(may_keep_deleted_parts(&storage).await);
    storage.delete_versions("parts/1-a/second").await.unwrap();
    assert!(!may_keep_deleted_parts(&storage).await);
}
