//! The buckets of a new server: `init` writes their description into the settings, and tests them.

use blockdb::{Code, Error, Result};
use blockdb_storage::runtime::block_on;
use blockdb_storage::{Place, PlaceOptions, backup};

use crate::config::Config;

/// The beginning of the name of the object with which a bucket is tested.
const PROBE: &str = "blockdb-test";

/// Copies the service that the environment names into the settings, because a supervisor starts the server without
/// these variables. Then tests each bucket.
pub(super) fn describe_and_test(config: &mut Config) -> Result<()> {
    let found = PlaceOptions::of_environment();
    let mut authority = String::new();
    if let Some(file) = &found.authority_file {
        let path =
            std::path::absolute(file).map_err(|error| Error::storage("find", file, error))?;
        authority = path.to_string_lossy().into_owned();
    }
    let Config { backup, publish, .. } = config;
    if backup.place.starts_with("s3://") {
        backup.endpoint = found.endpoint.clone().unwrap_or_default();
        backup.region = found.region.clone().unwrap_or_default();
        backup.authority.clone_from(&authority);
        let place = Place::open(&backup.place, &backup.place_options())?;
        block_on(|| test_for_backups(&place)).map_err(explain)?;
    }
    if publish.place.starts_with("s3://") {
        publish.endpoint = found.endpoint.unwrap_or_default();
        publish.region = found.region.unwrap_or_default();
        publish.authority = authority;
        let place = Place::open(&publish.place, &publish.place_options())?;
        // It is only read, because object lock would keep anything that a test writes.
        block_on(|| place.get(PROBE)).map_err(explain)?;
    }
    Ok(())
}

/// Sends each kind of request that backups need.
async fn test_for_backups(place: &Place) -> Result<()> {
    if backup::exists(place).await? {
        let detail = format!("{place} has the backups of another database; name another prefix");
        return Err(Error::invalid(detail));
    }
    let name = format!("{PROBE}-{}", backup::random_id()?);
    place.put_new(&name, "first".into()).await?;
    let kept = async {
        place.put_new(&name, "second".into()).await?;
        place.get(&name).await
    };
    let kept = kept.await;
    place.delete(&name).await?;
    if kept? == Some("first".into()) {
        return Ok(());
    }
    let detail = format!(
        "{place} has replaced an object, but backups need conditional writes (If-None-Match); use another service or a folder"
    );
    Err(Error::new(Code::Unsupported, detail))
}

fn explain(error: Error) -> Error {
    match error.code() {
        Code::NotFound | Code::Unavailable => error.note(
            "create the bucket first, and name another service than Amazon's in AWS_ENDPOINT_URL",
        ),
        _ => error,
    }
}
