//! Decides by its rows whether a lookalike is a copy. Columns cannot show this: `suppliers` can have all columns of
//! `users`. But a copy has the values of the original under the same keys, and an unrelated table has other values.

use blockdb::{Code, Db, Result, Value};

use crate::client::{Connection, quote_identifier};
use crate::history::followed_table::FollowedTable;
use crate::history::key::record_key;
use crate::source::table::Table;

const SAMPLE_ROWS: u32 = 100;
/// The rows of a large open transaction are scanned although they are invisible. This must not delay the follower.
const SAMPLE_TIMEOUT_MS: u32 = 200;

pub(super) enum RowEvidence {
    /// A key of the original has only other values in the lookalike, and no key has one of the same values.
    OtherRows,
    /// The rows are those of the original, or cannot be compared with them.
    PossibleCopy,
    /// The lookalike is empty or locked. Tools create a copy first, and fill it later.
    NoRowsYet(SampleQuery),
}

/// Reads some columns of some rows of a lookalike as texts. A null is an empty text.
pub(super) struct SampleQuery(String);

/// Compares some rows of `lookalike` with the history of `original`. Only texts count, because a migration can convert
/// other values.
pub(super) fn compare_rows(
    db: &Db,
    conn: &mut Connection,
    lookalike: &Table,
    original: &FollowedTable,
) -> Result<RowEvidence> {
    let key = &original.table.key;
    let find_column = |name: &String| lookalike.columns.iter().find(|it| it.name == *name);
    let mut texts = Vec::from_iter(original.stored_columns(&original.table).map(|it| &it.name));
    texts.retain(|name| !key.contains(name) && find_column(name).is_some_and(|it| it.is_text()));
    if texts.is_empty() || key.iter().any(|name| find_column(name).is_none()) {
        return Ok(RowEvidence::PossibleCopy);
    }
    let query = SampleQuery::new(lookalike, key.iter().chain(texts.iter().copied()));
    let rows = query.run(conn)?;
    if rows.is_empty() {
        return Ok(RowEvidence::NoRowsYet(query));
    }
    let mut evidence = RowEvidence::PossibleCopy;
    for row in &rows {
        let (key_parts, values) = row.split_at(key.len());
        let key = record_key(&Vec::from_iter(key_parts.iter().map(String::as_bytes)))?;
        let revisions = match db.collection(&original.collection).history(&key) {
            Err(error) if error.code() == Code::Erased => return Ok(RowEvidence::PossibleCopy),
            revisions => revisions?,
        };
        for revision in &revisions {
            let fields = revision.document.try_to_object()?;
            for (name, value) in texts.iter().zip(values).filter(|it| !it.1.is_empty()) {
                let Some(stored) = fields.get(name).and_then(Value::as_str) else { continue };
                if stored.trim().to_lowercase() == value.trim().to_lowercase() {
                    return Ok(RowEvidence::PossibleCopy);
                }
                evidence = RowEvidence::OtherRows;
            }
        }
    }
    Ok(evidence)
}

impl SampleQuery {
    fn new<'c>(table: &Table, columns: impl Iterator<Item = &'c String>) -> SampleQuery {
        let columns =
            Vec::from_iter(columns.map(|it| format!("format('%s', {})", quote_identifier(it))));
        SampleQuery(format!(
            "SET LOCAL lock_timeout = 1; SET LOCAL statement_timeout = {SAMPLE_TIMEOUT_MS}; SELECT {} FROM {} LIMIT {SAMPLE_ROWS}",
            columns.join(", "),
            table.sql_table_expression()
        ))
    }

    pub fn run(&self, conn: &mut Connection) -> Result<Vec<Vec<String>>> {
        let mut rows = Vec::new();
        let result = conn.query_each(&self.0, |row| {
            let text = |value: &Option<&[u8]>| {
                String::from_utf8_lossy(value.unwrap_or_default()).into_owned()
            };
            rows.push(row.iter().map(text).collect());
            Ok(())
        });
        match result {
            // A migration can lock, alter or drop the table at any time. The table then keeps waiting, which its note says.
            Err(_) if conn.last_sqlstate().is_some() => Ok(Vec::new()),
            result => result.map(|()| rows),
        }
    }
}
