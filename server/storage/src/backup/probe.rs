//! Tests a new destination of backups before anything depends on it.

use blockdb::{Code, Error, Result};

use super::random_id;
use crate::ObjectStorage;

/// The beginning of the name of the object with which a bucket is tested.
pub const PROBE_OBJECT: &str = "blockdb-test";

/// Writes, reads and deletes an object, as backups do.
pub async fn probe(object_store: &ObjectStorage) -> Result<()> {
    let name = format!("{PROBE_OBJECT}-{}", random_id()?);
    object_store.put_if_absent(&name, "first".into()).await?;
    let read_back = async {
        object_store.put_if_absent(&name, "second".into()).await?;
        object_store.get(&name).await
    };
    let read_back = read_back.await;
    object_store.delete(&name).await?;
    if read_back? == Some("first".into()) {
        return Ok(());
    }
    let detail = format!(
        "{object_store} has replaced an object, but backups need conditional writes (If-None-Match); use another service or a folder"
    );
    Err(Error::new(Code::Unsupported, detail))
}
