//! Finds new collections in the feed of `_system`. A list of collections would miss one that was created, filled and
//! dropped between two looks, and its records would be lost without a warning.

use blockdb::unstable::collections::{CollectionDescriptor, SYSTEM_COLLECTION_NAME};
use blockdb::{Code, Db, LogBound, Result, Timestamp};

use crate::state::rewind_to_time;

/// The cursor for the collections that are created from now on.
pub fn present(db: &Db) -> Result<LogBound> {
    let info = db.collection(SYSTEM_COLLECTION_NAME).describe()?;
    Ok(Timestamp::parse(&info.last_changed_at.unwrap_or(info.created_at))?.into())
}

/// Passes the collections that were created after `cursor` to `visit`, and moves `cursor` past them.
pub fn visit_created(
    db: &Db,
    cursor: &mut LogBound,
    mut visit: impl FnMut(CollectionDescriptor),
) -> Result<()> {
    // All collections are created in group 0, which each node has.
    let db = Db::of_database(db.database().clone())?;
    let mut read = |cursor: &mut LogBound| -> Result<()> {
        for record in db.collection(SYSTEM_COLLECTION_NAME).revisions(*cursor, LogBound::Open)? {
            let record = record?;
            if record.revision == 1 && CollectionDescriptor::is_key(record.key.as_bytes()) {
                visit(CollectionDescriptor::from_document(&record.document)?);
            }
            *cursor = LogBound::from(&record);
        }
        Ok(())
    };
    match read(cursor) {
        Err(error) if error.code() == Code::PreconditionFailed => {
            rewind_to_time(cursor).ok_or(error)?;
            read(cursor)
        }
        result => result,
    }
}
