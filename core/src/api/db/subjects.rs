//! Exporting and erasing the records about one person.

use crate::access::check_not_empty;
use crate::api::db::Db;
use crate::api::operation::subjects::{EraseSubject, ExportSubject};
use crate::erasure::subjects::{SubjectExport, SubjectReport};
use crate::error::Result;

/// Options of [`Db::export_subject`] and [`Db::erase_subject_with`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SubjectOptions {
    /// Search only the collections of this tenant.
    pub tenant: Option<String>,
    /// Search only these collections: names, or prefixes such as `shop.*`. The default is all for which the caller has the
    /// permission. An empty list is refused.
    pub on: Option<Vec<String>>,
    /// Take all revisions of a key if one of them names the person.
    pub all_revisions: bool,
    /// For an erasure: only count the records, and change nothing.
    pub dry_run: bool,
    /// For an export: the cursor of the previous page.
    pub cursor: Option<String>,
}

impl Db {
    /// Erases all records about one person: those with the value `subject` in a field that a schema of their collection
    /// marks with `"x-subject": true`. Records that a rule protects are erased when the rule ends. The call can be repeated
    /// with the same reason, for example after a crash. It also succeeds if nothing matches, so check
    /// [`SubjectReport::outcome`].
    pub fn erase_subject(&self, subject: &str, reason: &str) -> Result<SubjectReport> {
        self.erase_subject_with(subject, reason, &SubjectOptions::default())
    }

    /// [`Db::erase_subject`] with options.
    pub fn erase_subject_with(
        &self,
        subject: &str,
        reason: &str,
        options: &SubjectOptions,
    ) -> Result<SubjectReport> {
        let SubjectOptions { tenant, on, all_revisions, dry_run, .. } = options.clone();
        check_not_empty(on.as_deref())?;
        let subject = subject.to_owned();
        let reason = reason.to_owned();
        self.perform(&EraseSubject { subject, reason, tenant, on, all_revisions, dry_run })
    }

    /// Returns the records about one person, which [`Db::erase_subject`] would find. If the result has a cursor, call it
    /// again with this cursor to get more records.
    ///
    /// ```
    /// use blockdb::{CollectionOptions, Db, SubjectOptions, doc};
    /// let db = Db::open(":memory:")?;
    /// let schema = doc! { "properties": { "mail": { "x-subject": true } } }.to_object();
    /// let users = db.create_collection("users", CollectionOptions::new().schema(schema))?;
    /// users.insert(("u1", doc! { "mail": "Ada@example.org" }))?;
    /// let export = db.export_subject("ada@example.org", &SubjectOptions::default())?;
    /// assert_eq!((&*export.records[0].key, export.cursor.is_none()), ("u1", true));
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn export_subject(&self, subject: &str, options: &SubjectOptions) -> Result<SubjectExport> {
        let SubjectOptions { tenant, on, all_revisions, cursor, .. } = options.clone();
        check_not_empty(on.as_deref())?;
        let subject = subject.to_owned();
        self.perform(&ExportSubject { subject, tenant, on, all_revisions, cursor })
    }
}
