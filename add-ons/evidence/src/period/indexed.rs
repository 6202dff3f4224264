//! Writes the period of a time field, or any other filter that a provable index fits. Such records are not a range of
//! the log, so the file is a completeness proof. It is requested, checked and written page by page.

use std::io::Write;
use std::path::Path;

use blockdb::api::operation::answers::{CompletenessProofChunk, ProveFind};
use blockdb::api::witnessed::ProofRecipient;
use blockdb::proof::answer::{AnswerDecoder, AnswerHeader, Checker};
use blockdb::proof::{VerifiedCheckpoint, VerifierKeys};
use blockdb::unstable::system::Host;
use blockdb::{Collection, Db, Document, Error, Reason, Result};

use crate::file_builder::{Evidence, Selection, witnesses_of};
use crate::reader::proofs::fingerprints_of_signers;
use crate::unread_times::require_readable_times;

/// A completeness proof whose first page has arrived.
#[derive(Debug)]
pub(super) struct IndexedWriter {
    collection: Collection,
    /// The request for the next page. It has no cursor after the last one.
    request: ProveFind,
    header: AnswerHeader,
    first_page: Vec<u8>,
    checker: Checker,
    signer_fingerprints: Vec<String>,
    lacks_witnesses: bool,
}

impl IndexedWriter {
    /// Requests the first page. If no index fits `filter`, the error names the command that creates one.
    pub(super) fn begin(
        db: &Db,
        name: &str,
        filter: &Document,
        recipient: ProofRecipient<'_>,
    ) -> Result<IndexedWriter> {
        let collection = db.collection(name);
        let selection = Selection { filter: filter.to_object(), ..Selection::default() };
        require_readable_times(&collection, &selection)?;
        let request = ProveFind {
            collection: name.to_owned(),
            filter: filter.clone(),
            history: false,
            totals: false,
            sum: None,
            as_of_seq: None,
            since: None,
            last: false,
            cursor: None,
            period: false,
        };
        let witnessed = recipient.issue_witnessed_proof(&collection, |use_last_cosigned| {
            let mut request = ProveFind { last: use_last_cosigned, ..request.clone() };
            let chunk = fetch_when_maps_are_built(&collection, &mut request)?;
            let note = AnswerDecoder(&chunk.answer.0).read_header()?.checkpoint;
            Ok(((request, chunk), note))
        })?;
        let (mut request, CompletenessProofChunk { answer, next_cursor }) = witnessed.proof;
        request.cursor = next_cursor;
        let mut decoder = AnswerDecoder(&answer.0);
        let mut header = decoder.read_header()?;
        let keys = VerifierKeys::parse(&db.verifier_key()?)?;
        let signed = VerifiedCheckpoint::verify(&header.checkpoint, &keys)?;
        header.since = recipient.consistency_proof_to(&collection, signed.checkpoint())?;
        Ok(IndexedWriter {
            collection,
            request,
            first_page: decoder.0.to_vec(),
            checker: Checker::new(&header, signed.checkpoint())?,
            header,
            signer_fingerprints: fingerprints_of_signers(&signed, &keys),
            lacks_witnesses: witnessed.lacks_witnesses,
        })
    }

    /// Writes the proof to `out`, which errors call `path`.
    pub(super) fn write(mut self, out: &mut dyn Write, path: &Path) -> Result<Evidence> {
        let to_error = |error| Error::storage("write", path, error);
        out.write_all(&self.header.encode()).map_err(to_error)?;
        let mut records = 0;
        let mut pages = self.first_page;
        loop {
            for page in AnswerDecoder(&pages) {
                let found = self.checker.verify_page(&page?)?;
                records += found.iter().filter(|record| record.content.is_ok()).count();
            }
            out.write_all(&pages).map_err(to_error)?;
            if self.request.cursor.is_none() {
                break;
            }
            let chunk = self.request.fetch_chunk(&self.collection)?;
            self.request.cursor = chunk.next_cursor;
            pages = chunk.answer.0;
        }
        self.checker.finish()?;
        out.flush().map_err(to_error)?;
        Ok(Evidence {
            html: String::new(),
            records,
            fingerprints: self.signer_fingerprints,
            unproven_reason: None,
            is_stale: self.header.is_stale(Host::real().clock.wall_us()),
            lacks_witnesses: self.lacks_witnesses,
            witnesses: witnesses_of(&self.header.checkpoint)?,
            period: None,
        })
    }
}

/// The database waits for its maps for some time before it refuses a request, so this loop needs no pause.
fn fetch_when_maps_are_built(
    collection: &Collection,
    request: &mut ProveFind,
) -> Result<CompletenessProofChunk> {
    loop {
        match request.fetch_chunk(collection) {
            Err(error) if error.reason() == Some(Reason::MapsBuilding) => {}
            result => return result,
        }
    }
}
