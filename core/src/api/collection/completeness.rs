//! The calls of a collection that prove that a query result is complete. Such a proof is called an *answer*.
//! It has a head with the signed checkpoint, and pages of records from a *map*: the Merkle tree of an index.

use super::Collection;
use crate::api::answers::{
    FindVerifiedOptions, ProveFindOptions, VerifiedCount, convert_found_record, expected_filter,
};
use crate::api::engine::Records;
use crate::api::find::IntoFilter;
use crate::api::info::IndexInfo;
use crate::api::operation::answers::{CompletenessProofChunk, MakeProvable, ProveFind};
use crate::api::record::Record;
use crate::api::witnessed::WitnessWait;
use crate::document::Document;
use crate::error::{Code, Error, Reason, Result};
use crate::host::suspension;
use crate::proof::answer::{AnswerDecoder, AnswerOptions, Checker};
use crate::proof::{Checkpoint, Note};

impl Collection {
    /// Makes an index provable, and with it the collection. `sum` is the field that totals add up. From now on, a record is refused if
    /// it has an array in a field of the index, or another value than an amount or null in `sum`.
    ///
    /// Errors: `invalid_argument` names a stored revision that breaks these rules; `precondition_failed` if the index is not ready.
    pub fn make_provable(&self, index: &str, sum: Option<&str>) -> Result<IndexInfo> {
        let collection = self.name.clone();
        let index = index.to_owned();
        self.perform(&MakeProvable { collection, index, sum: sum.map(str::to_owned) })
    }

    /// Returns an answer: all records of `filter`, or their totals, with the proof that nothing was left out.
    /// [`check_answer`](crate::check_answer) needs only these bytes and a verifier key. The filter is a condition on `$key`, or has
    /// equalities on the first fields of a provable index and at most one range or `$prefix` on the next one. The call waits until the
    /// maps are built.
    ///
    /// Errors: `precondition_failed` if the collection has no map for the filter; `invalid_argument` if no map could answer it.
    pub fn prove_find(
        &self,
        filter: impl IntoFilter,
        options: &ProveFindOptions,
    ) -> Result<Vec<u8>> {
        let mut request = self.prove_find_request(filter, options.clone())?;
        let mut proof_bytes = self.fetch_proof_chunk(&mut request)?;
        while request.cursor.is_some() {
            proof_bytes.extend(self.fetch_proof_chunk(&mut request)?);
        }
        Ok(proof_bytes)
    }

    /// Returns the records of a filter as [`Collection::prove_find`] proves them, each page verified. The result is complete only if the
    /// iterator ends without an error. It covers all leaves of the checkpoint that this client remembers. Erased revisions are left out.
    ///
    /// Errors are those of [`Collection::prove_find`] and [`Collection::get_verified`].
    ///
    /// ```
    /// # let dir = tempfile::tempdir().unwrap();
    /// use blockdb::{Options, doc};
    ///
    /// # let path = dir.path().join("data");
    /// # let db = blockdb::Db::open(&path)?;
    /// # let line = db.verifier_key()?;
    /// # db.close()?;
    /// let db = Options::new().verifier_key(&line).open(&path)?;
    /// let payments = db.create_collection("payments", Default::default())?;
    /// payments.create_index("by_customer", &["customer"], Default::default())?;
    /// payments.make_provable("by_customer", Some("amount"))?;
    /// payments.insert(("p-1", doc! { "customer": 17, "amount": "12.50" }))?;
    /// payments.insert(("p-2", doc! { "customer": 17, "amount": 0.1 }))?;
    ///
    /// assert_eq!(payments.find_verified(doc! { "customer": 17 }, Default::default())?.count(), 2);
    /// let totals = payments.count_verified(doc! { "customer": 17 }, Some("amount"))?;
    /// assert_eq!((totals.count, totals.sum.as_deref()), (2, Some("12.6")));
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn find_verified(
        &self,
        filter: impl IntoFilter,
        options: FindVerifiedOptions,
    ) -> Result<Records> {
        let FindVerifiedOptions { history, as_of_seq } = options;
        let request = self.prove_find_request(
            filter,
            ProveFindOptions { history, as_of_seq, ..Default::default() },
        )?;
        Ok(Box::new(VerifiedRecords::begin(self, request)?))
    }

    /// Returns the number of records of a filter, and the sum of their field `sum`, verified like [`Collection::find_verified`].
    pub fn count_verified(
        &self,
        filter: impl IntoFilter,
        sum: Option<&str>,
    ) -> Result<VerifiedCount> {
        let options =
            ProveFindOptions { totals: true, sum: sum.map(str::to_owned), ..Default::default() };
        let totals = VerifiedRecords::begin(self, self.prove_find_request(filter, options)?)?
            .checker
            .finish()?
            .unwrap_or_default();
        Ok(VerifiedCount { count: totals.count, sum: sum.map(|_| totals.sum.to_string()) })
    }

    fn prove_find_request(
        &self,
        filter: impl IntoFilter,
        options: ProveFindOptions,
    ) -> Result<ProveFind> {
        let ProveFindOptions { history, totals, sum, as_of_seq, since, last } = options;
        let collection = self.name.clone();
        let filter = Document::from_value(&filter.into_filter()?)?;
        Ok(ProveFind {
            collection,
            filter,
            history,
            totals,
            sum,
            as_of_seq,
            since,
            last,
            cursor: None,
            period: false,
        })
    }

    /// Returns the next chunk of the proof, and advances the cursor of `request`.
    fn fetch_proof_chunk(&self, request: &mut ProveFind) -> Result<Vec<u8>> {
        loop {
            // Only the first request of a call could wait without a thread.
            match suspension::run_blocking(|| request.fetch_chunk(self)) {
                Err(error) if error.reason() == Some(Reason::MapsBuilding) => {}
                response => {
                    let CompletenessProofChunk { answer, next_cursor } = response?;
                    request.cursor = next_cursor;
                    return Ok(answer.0);
                }
            }
        }
    }
}

/// The verified records of a completeness proof. It requests each page when the one before it is used up.
struct VerifiedRecords {
    collection: Collection,
    request: ProveFind,
    checker: Checker,
    buffered_records: std::vec::IntoIter<Record>,
    has_ended: bool,
}

impl VerifiedRecords {
    fn begin(collection: &Collection, mut request: ProveFind) -> Result<VerifiedRecords> {
        let trust = &collection.trust;
        let query = request.proven_query()?;
        trust.require_key()?;
        let expected = AnswerOptions {
            // The form says whether the answer has records, the history of a key, or totals.
            form: Some(query.form),
            as_of_seq: query.as_of_seq,
            ..AnswerOptions::default()
        };
        // The size that the client had verified before the request. Other calls can verify later checkpoints meanwhile.
        let mut trusted_size_before = None;
        loop {
            request.cursor = None;
            let bytes = collection.fetch_proof_chunk(&mut request)?;
            let mut decoder = AnswerDecoder(&bytes);
            let head = decoder.read_header()?;
            let origin = Checkpoint::parse_text(Note::parse(&head.checkpoint)?.text())?.origin;
            let trusted_size = trust
                .remembered_checkpoint(&origin)
                .map_or(0, |trusted_checkpoint| trusted_checkpoint.checkpoint().size);
            let verified_checkpoint =
                suspension::run_blocking(|| collection.verify_checkpoint(&head.checkpoint))?
                    .checkpoint;
            let checker = Checker::new(&head, verified_checkpoint.checkpoint())?;
            // This refuses an answer to another query than the requested one.
            let filter = expected_filter(&query.filter, &checker)?;
            AnswerOptions { filter: Some(&filter), sum: request.sum.as_deref(), ..expected }
                .compare(&checker)?;
            // If the answer is older than the trusted checkpoint, request it once more before refusing it.
            if checker.claim.covered < trusted_size && trusted_size_before.is_none() {
                trusted_size_before = Some(trusted_size);
                continue;
            }
            // This fails unless the answer is complete for so many leaves.
            checker.claim.require(trusted_size_before.unwrap_or(trusted_size))?;
            let witness_wait = WitnessWait::begin(collection.engine.embedded().is_none());
            suspension::run_blocking(|| {
                witness_wait.wait_until_cosigned(
                    collection,
                    trust.keys(),
                    verified_checkpoint.checkpoint(),
                )
            })?;
            // Warn if this log can have begun empty in the place of an earlier one.
            trust.collect_warnings(|assessment, keys| {
                assessment.warn_if_log_may_replace_earlier(keys, &head.checkpoint)
            });
            let collection = collection.clone();
            let no_records = Vec::new().into_iter();
            let mut verified = VerifiedRecords {
                collection,
                request,
                checker,
                buffered_records: no_records,
                has_ended: false,
            };
            return verified.verify_pages(decoder).map(|()| verified);
        }
    }

    fn verify_pages(&mut self, decoder: AnswerDecoder<'_>) -> Result<()> {
        if decoder.0.is_empty() {
            return Err(Error::new(
                Code::IntegrityViolation,
                "a piece of the completeness proof has no page",
            ));
        }
        let mut records = Vec::new();
        for page in decoder {
            let found_records = self.checker.verify_page(&page?)?.into_iter();
            records.extend(
                found_records
                    .filter_map(|found| convert_found_record(&self.collection.name, found).ok()),
            );
        }
        self.collection
            .trust
            .collect_warnings(|assessment, _| self.checker.claim.assess(assessment));
        self.buffered_records = records.into_iter();
        self.has_ended = self.checker.is_complete() || self.request.cursor.is_none();
        if self.has_ended { self.checker.finish().map(drop) } else { Ok(()) }
    }
}

impl Iterator for VerifiedRecords {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Result<Record>> {
        while self.buffered_records.len() == 0 && !self.has_ended {
            let chunk = self.collection.fetch_proof_chunk(&mut self.request);
            if let Err(error) = chunk.and_then(|bytes| self.verify_pages(AnswerDecoder(&bytes))) {
                self.buffered_records = Vec::new().into_iter();
                self.has_ended = true;
                return Some(Err(error));
            }
        }
        self.buffered_records.next().map(Ok)
    }
}
