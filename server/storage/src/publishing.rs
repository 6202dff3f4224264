//! Stores checkpoints in a storage. `published.rs` describes their names, and compares them with a database.

use blockdb::proof::Checkpoint;
use blockdb::{Code, Error, Result};
use bytes::Bytes;

use crate::ObjectStorage;
use crate::published::{LATEST_OBJECT, checkpoint_object_name, escape_origin, parse_checkpoint};

/// Stores a signed checkpoint in `storage`, and again as `latest` if it is the newest one of its log. Returns false if
/// it was stored before.
///
/// Errors: `integrity_violation` if the storage has another checkpoint of this log with the same size.
pub async fn publish_signed_checkpoint(storage: &ObjectStorage, note: &str) -> Result<bool> {
    let is_new = publish_without_updating_latest(storage, note).await?;
    // Also if it is not new, because a crash may have prevented the second copy.
    let (_, checkpoint) = parse_checkpoint(note.as_bytes())?;
    if read_latest_checkpoint(storage, &checkpoint.origin)
        .await?
        .is_none_or(|last| last.size < checkpoint.size)
    {
        let name = format!("{}/{LATEST_OBJECT}", escape_origin(&checkpoint.origin));
        storage.put(&name, Bytes::from(note.to_owned())).await?;
    }
    Ok(is_new)
}

/// Like [`publish_signed_checkpoint`], but never changes `latest`.
pub async fn publish_without_updating_latest(storage: &ObjectStorage, note: &str) -> Result<bool> {
    let (parsed, checkpoint) = parse_checkpoint(note.as_bytes())?;
    let name = checkpoint_object_name(&checkpoint);
    let is_new = storage.put_if_absent(&name, Bytes::from(note.to_owned())).await?;
    if !is_new {
        check_stored(storage, &name, parsed.text()).await?;
    }
    Ok(is_new)
}

/// The checkpoint in the object `latest` of a log. Its signatures are not verified. `None` if the object is missing,
/// or if it is not a checkpoint of this log.
pub async fn read_latest_checkpoint(
    storage: &ObjectStorage,
    origin: &str,
) -> Result<Option<Checkpoint>> {
    let stored = storage.get(&format!("{}/{LATEST_OBJECT}", escape_origin(origin))).await?;
    let stored =
        stored.and_then(|bytes| parse_checkpoint(&bytes).ok()).map(|(_, checkpoint)| checkpoint);
    Ok(stored.filter(|checkpoint| checkpoint.origin == origin))
}

/// Checks that the object `name` has signed the same `text`.
async fn check_stored(storage: &ObjectStorage, name: &str, text: &str) -> Result<()> {
    let stored = storage.get(name).await?.ok_or_else(|| {
        Error::new(Code::Unavailable, format!("{storage}: {name} was deleted at the same time"))
    })?;
    // Witnesses may have signed it meanwhile, so only the signed text is compared.
    let is_same = parse_checkpoint(&stored).is_ok_and(|(stored, _)| stored.text() == text);
    match is_same {
        true => Ok(()),
        false => Err(Error::new(
            Code::IntegrityViolation,
            format!(
                "{storage}: {name} has another root than this log; run `blockdb verify --against`"
            ),
        )),
    }
}
