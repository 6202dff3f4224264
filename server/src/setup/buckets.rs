//! The buckets of a new server: `init` writes their description into the settings, and tests them.

use blockdb::{Code, Error, Result};
use blockdb_storage::runtime::block_on;
use blockdb_storage::{ObjectStorage, ObjectStoreOptions, backup};

use crate::config::Config;

/// Copies the service that the environment names into the settings, because a supervisor starts the server without
/// these variables. Then tests each bucket.
pub(super) fn configure_and_probe(config: &mut Config) -> Result<()> {
    let environment = ObjectStoreOptions::from_environment();
    let mut ca_path = String::new();
    if let Some(file) = &environment.authority_file {
        let path =
            std::path::absolute(file).map_err(|error| Error::storage("find", file, error))?;
        ca_path = path.to_string_lossy().into_owned();
    }
    let Config { backup, publish, .. } = config;
    if backup.place.starts_with("s3://") {
        backup.endpoint = environment.endpoint.clone().unwrap_or_default();
        backup.region = environment.region.clone().unwrap_or_default();
        backup.authority.clone_from(&ca_path);
        let object_store = ObjectStorage::open(&backup.place, &backup.place_options())?;
        block_on(|| probe_backup_bucket(&object_store)).map_err(add_bucket_advice)?;
    }
    if publish.place.starts_with("s3://") {
        publish.endpoint = environment.endpoint.unwrap_or_default();
        publish.region = environment.region.unwrap_or_default();
        publish.authority = ca_path;
        let object_store = ObjectStorage::open(&publish.place, &publish.place_options())?;
        // It is only read, because object lock would keep anything that a test writes.
        block_on(|| object_store.get(backup::PROBE_OBJECT)).map_err(add_bucket_advice)?;
    }
    Ok(())
}

async fn probe_backup_bucket(object_store: &ObjectStorage) -> Result<()> {
    if backup::has_backup(object_store).await? {
        let detail =
            format!("{object_store} has the backups of another database; name another prefix");
        return Err(Error::invalid(detail));
    }
    backup::probe(object_store).await
}

fn add_bucket_advice(error: Error) -> Error {
    match error.code() {
        Code::NotFound | Code::Unavailable => error.note(
            "create the bucket first, and name another service than Amazon's in AWS_ENDPOINT_URL",
        ),
        _ => error,
    }
}
