//! Notes about the types in a query. They are based on the newest records of the collection.

use crate::api::engine::Records;
use crate::api::find::{Find, FindQuery};
use crate::collection::query::mismatch::Sample;
use crate::document::Object;
use crate::error::Result;
use crate::limits::{SAMPLE_BYTES_MAX, SAMPLE_RECORDS_MAX};

impl Find {
    /// Returns a sentence with advice for each condition that finds nothing only because of a type, and for amounts and
    /// times that are sorted or compared as text. `has_matches` is whether the query has found a record.
    /// [`Find::explain`] has the same sentences in `plan.notes`.
    ///
    /// ```
    /// # let db = blockdb::Db::open(":memory:")?;
    /// # let events = db.create_collection("events", Default::default())?;
    /// use blockdb::doc;
    /// events.insert(doc! { "status": 404 })?;
    /// let notes = events.find(doc! { "status": "404" })?.notes(false)?;
    /// assert!(notes[0].ends_with("write the operand as 404"));
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn notes(&self, has_matches: bool) -> Result<Vec<String>> {
        self.query.notes(has_matches, |newest| self.engine.find(&self.name, newest))
    }
}

impl FindQuery {
    /// [`Find::notes`]. `find` executes a query on the same collection. It is only called if a note is possible.
    pub(crate) fn notes(
        &self,
        has_matches: bool,
        find: impl FnOnce(&FindQuery) -> Result<Records>,
    ) -> Result<Vec<String>> {
        let mut sample = Sample::new(&self.query.filter, &self.query.sort, has_matches);
        if sample.is_complete() {
            return Ok(Vec::new());
        }
        let newest = FindQuery::new(Object::new())?.sort_by(&["-$seq".to_owned()])?;
        let newest = newest.as_of(self.as_of).all_revisions(self.all_revisions);
        let mut bytes = 0;
        for record in find(&newest.limit(SAMPLE_RECORDS_MAX))? {
            let document = record?.document;
            sample.add(&document)?;
            bytes += document.len_bytes();
            if sample.is_complete() || bytes >= SAMPLE_BYTES_MAX {
                break;
            }
        }
        Ok(sample.notes())
    }
}
