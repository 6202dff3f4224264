//! Warnings about the records that a query has skipped, because it could not compare or sort a value.

use crate::api::find::{Find, FindQuery};
use crate::error::Result;
use crate::query::{QueryWarnings, Warning};

impl Find {
    /// Lets the query count the records whose values it could not compare or sort. `tally` has them at the end of a result, a
    /// page or a count.
    pub fn with_warnings(mut self, tally: &QueryWarnings) -> Self {
        self.query = self.query.with_warnings(tally);
        self
    }

    /// Executes the query, and returns the messages that [`Find::with_warnings`] gives. [`Find::explain`] has them in `plan.notes`.
    /// Neither names the misspelt fields of a filter. The argument has no effect.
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
    pub fn notes(&self, _has_matches: bool) -> Result<Vec<String>> {
        let query = self.query.parse()?.shard_query;
        if !query.filter.needs_document() && query.sort.paths().next().is_none() {
            return Ok(Vec::new());
        }
        let plan = self.explain()?.plan;
        let notes = plan["notes"].as_array().into_iter().flatten();
        Ok(notes.filter_map(|note| note.as_str().map(str::to_owned)).collect())
    }
}

impl FindQuery {
    /// Like [`Find::with_warnings`]. A query in a transaction collects no warnings.
    pub fn with_warnings(self, tally: &QueryWarnings) -> Self {
        FindQuery { warnings: Some(tally.clone()), ..self }
    }

    /// Passes warnings to the caller, if it collects them.
    pub(crate) fn report_warnings(&self, new_warnings: impl IntoIterator<Item = Warning>) {
        if let Some(warnings) = &self.warnings {
            warnings.add(new_warnings);
        }
    }
}
