//! Writes batches of lines to a collection. Writing a batch again stores none of its lines twice.

use blockdb::{
    BulkError, BulkResult, Code, Collection, CollectionOptions, Db, Document, InsertMany, OnError,
    Reason, Result,
};

use crate::{LogDbKind, LogTarget};

/// A line with its key.
pub type KeyedLine = (String, Document);

/// The connection of the writing thread.
pub struct LineWriter {
    pub target: LogTarget,
    db: Option<Db>,
    has_warned_of_refusal: bool,
}

impl LineWriter {
    pub fn new(target: LogTarget) -> LineWriter {
        LineWriter { target, db: None, has_warned_of_refusal: false }
    }

    /// Returns the database, and opens it if necessary.
    pub fn open(&mut self) -> Result<Db> {
        match &self.db {
            Some(db) => Ok(db.clone()),
            None => Ok(self.db.insert((self.target.open_db)()?).clone()),
        }
    }

    /// Closes the database, unless it belongs to the program. The next write opens it again.
    pub fn close(&mut self) {
        let owned_db = self.db.take().filter(|_| self.target.db_kind != LogDbKind::Borrowed);
        if let Some(Err(error)) = owned_db.map(|db| db.close()) {
            self.target.warn(&format!("cannot close the database: {error}"));
        }
    }

    /// Stores the lines. A line that the collection refuses is stored as text in a notice. Returns the number of lines
    /// whose notice was refused too. `is_retry` means that an earlier attempt may have stored some of them.
    pub fn write(&mut self, db: &Db, lines: &[KeyedLine], is_retry: bool) -> Result<u64> {
        let target = &self.target;
        let name = &self.target.collection;
        let refused = insert_lines(db, name, lines, is_retry)?;
        if let Some((_, reason)) = refused.first().filter(|_| !self.has_warned_of_refusal) {
            target.warn(&format!("{name:?} refused a line; it is kept as text: {reason}"));
            self.has_warned_of_refusal = true;
        }
        let notice = |(index, reason): &(usize, String)| {
            let (key, line) = &lines[*index];
            Ok((format!("{key}-refused"), target.refused_notice(line, reason)?))
        };
        let notices = refused.iter().map(notice).collect::<Result<Vec<KeyedLine>>>()?;
        let lost = insert_lines(db, name, &notices, is_retry)?;
        for (index, reason) in lost.iter().map(|(notice_index, _)| &refused[*notice_index]) {
            target.warn(&format!(
                "this line is not stored ({reason}): {}",
                lines[*index].1.to_json()
            ));
        }
        Ok(lost.len() as u64)
    }
}

/// Inserts the lines. Returns the positions of the refused ones, with the reasons.
fn insert_lines(
    db: &Db,
    name: &str,
    lines: &[KeyedLine],
    is_retry: bool,
) -> Result<Vec<(usize, String)>> {
    let collection = db.collection(name);
    // Inserts the lines from `start` on again, in parts of `size`.
    let insert_in_chunks = |start: usize, size: usize| -> Result<Vec<(usize, String)>> {
        let mut refused = Vec::new();
        for (part, start) in lines[start..].chunks(size).zip((start..).step_by(size)) {
            let part_refusals = insert_lines(db, name, part, true)?.into_iter();
            refused.extend(part_refusals.map(|(index, reason)| (start + index, reason)));
        }
        Ok(refused)
    };
    let result = match insert_many(&collection, lines) {
        // Only now, so that a token needs no permission to create an existing collection.
        Err(error) if error.code() == Code::CollectionNotFound => {
            db.create_collection(name, CollectionOptions::new().if_not_exists(true))?;
            // This sets `time_field` if the caller may and the server can. Otherwise it does nothing.
            collection.offer_time_field("time")?;
            return insert_lines(db, name, lines, is_retry);
        }
        // The server has a lower limit for requests.
        Err(error) if error.code() == Code::TooLarge => {
            return match lines.len() {
                1 => Ok(vec![(0, error.detail().to_owned())]),
                count => insert_in_chunks(0, count.div_ceil(2)),
            };
        }
        result => result?,
    };

    let listed_count = result.errors.len();
    let last_error_index = result.errors.last().map(|last_error_index| last_error_index.index);
    let errors =
        if is_retry { without_already_stored(&collection, result.errors)? } else { result.errors };
    let mut refused: Vec<_> = errors.into_iter().map(|it| (it.index as usize, it.detail)).collect();
    // A result lists only the first errors.
    if let Some(last_error_index) =
        last_error_index.filter(|_| result.rejected > listed_count as u64)
    {
        refused.extend(insert_in_chunks(last_error_index as usize + 1, listed_count)?);
    }
    Ok(refused)
}

fn insert_many(collection: &Collection, lines: &[KeyedLine]) -> Result<BulkResult> {
    const REFUSAL_CODES: [Code; 3] =
        [Code::SchemaViolation, Code::DuplicateKey, Code::InvalidArgument];
    match lines {
        [] => return Ok(BulkResult::default()),
        // Calls that wait mostly have one line, for which a bulk insert is slower.
        [line] => match collection.insert(line.clone()) {
            Err(error) if REFUSAL_CODES.contains(&error.code()) => {}
            result => return result.map(|_| BulkResult::default()),
        },
        _ => {}
    }
    let options = InsertMany { on_error: OnError::Skip, ..InsertMany::default() };
    collection.insert_many_with(lines.iter().cloned(), options, &mut |_, _| {})
}

/// Leaves out the lines that were rejected because their own key exists.
fn without_already_stored(
    collection: &Collection,
    mut errors: Vec<BulkError>,
) -> Result<Vec<BulkError>> {
    let is_duplicate = |error: &BulkError| error.code == Code::DuplicateKey;
    // A token without the permission `read` gets no reason. Then only a collection without a unique index leaves no
    // doubt.
    let has_no_unique_index =
        errors.iter().any(|error| is_duplicate(error) && error.reason.is_none())
            && collection.indexes()?.iter().all(|index| !index.unique);
    let is_key_conflict = |reason| {
        matches!(reason, Reason::KeyExists | Reason::IdenticalDocument | Reason::KeyErased)
    };
    errors.retain(|error| {
        !(is_duplicate(error) && error.reason.map_or(has_no_unique_index, is_key_conflict))
    });
    Ok(errors)
}
