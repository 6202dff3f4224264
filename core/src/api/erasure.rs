//! Erasing records, legal holds, and the records that expire.

use crate::api::collection::Collection;
use crate::api::db::Db;
use crate::api::operation;
use crate::api::operation::erased::{ErasureInfo, ListErased};
use crate::api::operation::erasure::{
    CountDueRecords, DueRecords, EraseRecords, Erased, HoldInfo, ListHolds, ReleaseHold, SetHold,
};
use crate::api::operation::expiry::ExpireRecords;
use crate::api::position::LogBound;
use crate::database::archive::garbage_collection::{ArchiveOptions, ArchiveReport};
use crate::document::Document;
use crate::erasure::expire::ExpiryReport;
use crate::erasure::records::EraseOptions;
use crate::error::Result;
use crate::transaction::ErasedRevisions;

impl Collection {
    /// Erases the documents of records for ever. Their leaves stay, so that all proofs remain valid, and a new leaf says
    /// what was erased, when and why. Reading such a record returns `erased`. Errors: `not_found`; `retained` if a
    /// retention rule or a legal hold protects a record; then nothing is erased.
    ///
    /// ```
    /// # let db = blockdb::Db::open(":memory:")?;
    /// # let users = db.create_collection("users", Default::default())?;
    /// use blockdb::{Code, EraseOptions, doc};
    /// users.insert(("u1", doc! { "email": "ada@example.org" }))?;
    /// users.erase(&["u1"], &EraseOptions { reason: "request 17".into(), ..Default::default() })?;
    /// assert_eq!(users.get("u1").unwrap_err().code(), Code::Erased);
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn erase(&self, keys: &[&str], options: &EraseOptions) -> Result<Erased> {
        let revision = match options.revisions {
            ErasedRevisions::One(revision) => Some(revision),
            ErasedRevisions::Only | ErasedRevisions::All => None,
        };
        self.perform(&EraseRecords {
            collection: self.name().to_owned(),
            keys: keys.iter().map(|key| (*key).to_owned()).collect(),
            reason: options.reason.clone(),
            revision,
            all_revisions: options.revisions == ErasedRevisions::All,
            background: options.in_background,
        })
    }

    /// Returns the erasures after `after` and up to `until`, in the order of the log. They include expired records.
    pub fn erasures(
        &self,
        after: impl Into<LogBound>,
        until: impl Into<LogBound>,
    ) -> Result<Vec<ErasureInfo>> {
        self.list_erased(after.into(), until.into(), ListErased::default()).collect()
    }

    /// Iterates over all pages of `request` for a range of this log.
    pub(crate) fn list_erased(
        &self,
        after: LogBound,
        until: LogBound,
        request: ListErased,
    ) -> impl Iterator<Item = Result<ErasureInfo>> + Send + use<> {
        let [after, until] =
            [after, until].map(|bound| (bound != LogBound::Open).then(|| bound.to_string()));
        let mut next_request =
            Some(ListErased { collection: self.name().to_owned(), after, until, ..request });
        let collection = self.clone();
        let pages = std::iter::from_fn(move || {
            let request = next_request.take()?;
            Some(match collection.perform(&request) {
                Ok(page) => {
                    next_request = page.next.map(|(from_erasure, from_seq)| ListErased {
                        from_erasure,
                        from_seq,
                        ..request
                    });
                    page.erasures.into_iter().map(Ok).collect()
                }
                Err(error) => vec![Err(error)],
            })
        });
        pages.flatten()
    }

    /// Sets a legal hold: nobody can erase these records until it is released. Without keys and filter, it protects all
    /// records.
    pub fn hold(&self, name: &str, keys: &[&str], filter: Option<&Document>) -> Result<()> {
        self.perform(&SetHold {
            collection: self.name().to_owned(),
            name: name.to_owned(),
            keys: keys.iter().map(|key| (*key).to_owned()).collect(),
            filter: filter.cloned(),
        })
    }

    /// Releases a legal hold. Fails with `precondition_failed` and their number if records would then expire at once.
    pub fn release(&self, hold: &str) -> Result<()> {
        let collection = self.name().to_owned();
        let hold = hold.to_owned();
        self.perform(&ReleaseHold { collection, hold, confirm: false })
    }

    /// Releases a legal hold, even if records then expire at once.
    pub fn release_confirmed(&self, hold: &str) -> Result<()> {
        let collection = self.name().to_owned();
        let hold = hold.to_owned();
        self.perform(&ReleaseHold { collection, hold, confirm: true })
    }

    /// Returns the legal holds, each with the number of records that it protects.
    pub fn holds(&self) -> Result<Vec<HoldInfo>> {
        self.perform(&ListHolds { collection: self.name().to_owned() }).map(|list| list.holds)
    }

    /// Returns how many records will be erased within the next `days` days, because they are older than the setting
    /// `retain_max_days`.
    pub fn due(&self, days: u64) -> Result<DueRecords> {
        self.perform(&CountDueRecords { collection: self.name().to_owned(), days })
    }
}

impl Db {
    /// Returns the file of erasures: the collections and positions of erased records, without keys and reasons. With
    /// [`Options::apply_erasures`](crate::Options::apply_erasures), the restore of an older backup erases them again.
    pub fn erasures(&self) -> Result<String> {
        self.perform(&operation::erasure::Erasures {}).map(|file| file.text)
    }

    /// Counts the records that are older than `retain_max_days`, and the dropped collections whose retention time is
    /// over. With `confirm`, the caller states that the clock is right. The database then trusts the clock again after
    /// a jump, and erases them now.
    pub fn expire(&self, confirm: bool) -> Result<ExpiryReport> {
        self.perform(&ExpireRecords { confirm })
    }

    /// Takes the ownership of the archive, or finds the objects that nothing uses and deletes them after a confirmation. In a cluster,
    /// all nodes must run.
    pub fn archive(&self, options: &ArchiveOptions) -> Result<ArchiveReport> {
        self.perform(&operation::archive::Archive(options.clone()))
    }
}
