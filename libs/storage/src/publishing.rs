//! Stores checkpoints in a storage. `published.rs` describes their names, and compares them with a database.

use blockdb::proof::Checkpoint;
use blockdb::{Code, Error, Result};
use bytes::Bytes;

use crate::Place;
use crate::published::{LATEST, escape, name_of, read};

/// Stores a signed checkpoint in `storage`, and again as `latest` if it is the newest one of its log. Returns false if
/// it was stored before.
///
/// Errors: `integrity_violation` if the storage has another checkpoint of this log with the same size.
pub async fn publish(place: &Place, note: &str) -> Result<bool> {
    let is_new = publish_copy(place, note).await?;
    // Also if it is not new, because a crash may have prevented the second copy.
    let (_, checkpoint) = read(note.as_bytes())?;
    if latest(place, &checkpoint.origin).await?.is_none_or(|last| last.size < checkpoint.size) {
        let name = format!("{}/{LATEST}", escape(&checkpoint.origin));
        place.put(&name, Bytes::from(note.to_owned())).await?;
    }
    Ok(is_new)
}

/// Like [`publish`], but never changes `latest`.
pub async fn publish_copy(place: &Place, note: &str) -> Result<bool> {
    let (parsed, checkpoint) = read(note.as_bytes())?;
    let name = name_of(&checkpoint);
    let is_new = place.put_new(&name, Bytes::from(note.to_owned())).await?;
    if !is_new {
        check_stored(place, &name, parsed.text()).await?;
    }
    Ok(is_new)
}

/// The checkpoint in the object `latest` of a log. Its signatures are not verified. `None` if the object is missing,
/// or if it is not a checkpoint of this log.
pub async fn latest(place: &Place, origin: &str) -> Result<Option<Checkpoint>> {
    let stored = place.get(&format!("{}/{LATEST}", escape(origin))).await?;
    let stored = stored.and_then(|bytes| read(&bytes).ok()).map(|(_, checkpoint)| checkpoint);
    Ok(stored.filter(|checkpoint| checkpoint.origin == origin))
}

/// Checks that the object `name` has signed the same `text`.
async fn check_stored(place: &Place, name: &str, text: &str) -> Result<()> {
    let stored = place.get(name).await?.ok_or_else(|| {
        Error::new(Code::Unavailable, format!("{place}: {name} was deleted at the same time"))
    })?;
    // Witnesses may have signed it meanwhile, so only the signed text is compared.
    let is_same = read(&stored).is_ok_and(|(stored, _)| stored.text() == text);
    match is_same {
        true => Ok(()),
        false => Err(Error::new(
            Code::IntegrityViolation,
            format!(
                "{place}: {name} has another root than this log; run `blockdb verify --against`"
            ),
        )),
    }
}
