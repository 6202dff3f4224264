//! Completeness proofs of queries. This file chooses the map commitment, its map and the checkpoint, and
//! returns the proof page by page. Before a page is returned, it is checked as a client would check it. A map
//! commitment is the leaf with the roots of the maps. Formats and messages call it a *statement*, a proof an
//! *answer*, and its query a *question*. The *form* of a query is its kind, such as a history or totals.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::stored_values::{refuse_added_defaults, refuse_other_order};
use super::time_query::TimeQuery;
use super::{LeafInclusion, Prover, parse_caller_checkpoint, signing_disabled_error};
use crate::collection::CollectionDescriptor;
use crate::disk::fields::BinaryField;
use crate::error::{Code, Error, Result};
use crate::limits::{PAGE_RECORDS_MAX, PROOF_FRESHNESS_US};
use crate::maps::{MapProver, mismatched_types_line, prove_leaves};
use crate::proof::answer::followed::Coverage;
use crate::proof::answer::{
    AnswerHeader, Bound, Checker, LogFacts, MapDefinition, ProvenQuery, ResultForm, ValueKinds,
    as_of_time_line, period,
};
use crate::proof::{Checkpoint, LeafKind, Note, NoteSignature, root_at};
use crate::shard::derived_files::maps::commitment::MapCommitmentWriter;
use crate::shard::environment::Durability;
use crate::shard::maps::LiveCommitment;
use crate::shard::state::CollectionView;
use crate::shard::two_phase::ReadScope;

/// How often a first page is begun again after an erasure or a damaged run.
const FIRST_PAGE_ATTEMPTS_MAX: usize = 8;
/// The limit of the block headers after the end of the map commitment that the head of a proof includes.
const BLOCK_HEADERS_MAX: usize = 16;

/// The request for a chunk of a completeness proof.
#[derive(Clone, Debug)]
pub struct CompletenessProofRequest<'a> {
    /// The query whose result is proven.
    pub query: ProvenQuery,
    /// The field that totals must sum up.
    pub sum_field: Option<&'a str>,
    /// A checkpoint of the caller. The response includes a consistency proof from it.
    pub since_checkpoint: Option<&'a str>,
    /// Whether to use an existing commitment, even if it lacks the newest records.
    pub uses_last_commitment: bool,
    /// The cursor of the previous chunk.
    pub cursor: Option<&'a str>,
}

/// The bytes of a chunk, and the cursor of the next one.
type ProofChunk = (Vec<u8>, Option<String>);

impl Prover<'_> {
    /// Returns the head and the first page of a completeness proof, or the page at a cursor.
    pub fn prove_find(
        &self,
        name: &str,
        request: &CompletenessProofRequest<'_>,
    ) -> Result<ProofChunk> {
        self.handle.check_open()?;
        let mut attempts = 0;
        loop {
            let view = self
                .shard
                .prepared_txn_barrier()
                .view_after_prepared_resolved(name, ReadScope::Collection)?;
            let time_query = TimeQuery::new(request, &view.descriptor)?;
            match &time_query {
                Some(time_query) => time_query.validate(&view)?,
                None => request.validate(&view.descriptor)?,
            }
            let needs_all_records = request.query.form == ResultForm::Totals
                && request.cursor.is_none()
                && !request.uses_last_commitment;
            if needs_all_records && attempts == 0 && self.erase_expired(&view, 0..view.end_seq)? {
                attempts += 1;
                continue;
            }
            let result = match request.cursor {
                Some(cursor) => self.next_chunk(&view, request, cursor),
                None => self.first_chunk(&view, request, time_query.as_ref()),
            };
            let Err(error) = result else { return result };
            let env = &self.shard.env;
            if error.code() == Code::Corrupt {
                env.file_pool.damage_registry().report(&error);
            }
            attempts += 1;
            if error.code() == Code::Erased {
                self.erase_expired(&view, 0..view.end_seq)?;
            } else if !view.collection.discard_run_if_damaged(env, &error)? {
                return Err(error);
            }
            if request.cursor.is_some() || attempts == FIRST_PAGE_ATTEMPTS_MAX {
                return Err(expired_commitment_error().note(error.detail()));
            }
        }
    }

    fn first_chunk(
        &self,
        view: &CollectionView,
        request: &CompletenessProofRequest<'_>,
        time_query: Option<&TimeQuery<'_>>,
    ) -> Result<ProofChunk> {
        let caller_checkpoint =
            request.since_checkpoint.map(parse_caller_checkpoint).transpose()?;
        if let Some(seq) = request.query.as_of_seq.filter(|seq| *seq >= view.end_seq) {
            return Err(Error::invalid(format!(
                "as_of_seq is {seq}, but the log ends with leaf {}",
                view.end_seq - 1
            )));
        }
        let commitment_time_us_min = match request.query.as_of_seq {
            Some(_) => i64::MIN,
            None => self.shard.env.commit_clock.now_us() - PROOF_FRESHNESS_US,
        };
        let commitment = if request.uses_last_commitment {
            self.last_commitment(view)?
        } else {
            self.fresh_commitment(view, commitment_time_us_min)?
        };
        // Use the soft-delete field that was recorded with the commitment, which may differ from the current one.
        let soft_delete_field =
            commitment.proof_metadata.as_ref().and_then(|(_, facts)| facts.ended_field.as_deref());
        request.refuse_soft_deleted(&view.descriptor.name, soft_delete_field)?;
        let (view, note) = self.checkpoint_covering(view, commitment.seq)?;
        let proven_end_seq = request.query.as_of_seq.map_or(u64::MAX, |seq| seq.saturating_add(1));
        let proven_view = view.clone().truncated_to(proven_end_seq.min(commitment.content.end));
        refuse_added_defaults(&proven_view, request)?;
        match time_query {
            Some(time_query) => time_query.check_provable(&proven_view, &commitment.content)?,
            None => refuse_other_order(&proven_view, request)?,
        }
        let inclusion =
            LeafInclusion::new(view.clone(), view.collection.read(commitment.seq)?, note)?;
        let note = self.with_replaced_log_note(self.prefer_cosigned(inclusion)?)?.checkpoint;
        let mut header = build_head(&view, &commitment, request, note.tree_head.size)?;
        header.checkpoint.clone_from(&note.text);
        let collection = &view.collection;
        let map_index = header.map as usize;
        let type_mismatch_line = mismatched_types_line(
            &request.query,
            &commitment.content.maps[map_index],
            &commitment.runs[map_index],
        )?;
        let mut note_lines = Vec::from_iter(type_mismatch_line);
        if let Some((seq, _)) = &commitment.proof_metadata {
            let (leaves, path) = prove_leaves(
                &collection.ledger,
                [collection.read(*seq)?].iter(),
                note.tree_head.size,
            )?;
            note_lines.push(LogFacts::line(&leaves, &path));
        }
        if let Some(seq) = request.query.as_of_seq {
            note_lines.push(as_of_date_line(&view, seq, note.tree_head.size)?);
        }
        if !note_lines.is_empty() {
            let mut signed_note = Note::parse(&note.text)?;
            note_lines
                .into_iter()
                .try_for_each(|line| signed_note.add_or_replace_signature(line))?;
            header.checkpoint = signed_note.to_string();
        }
        header.since = caller_checkpoint
            .map(|caller_checkpoint| {
                self.consistency_since(&view, &note.tree_head, &caller_checkpoint)
            })
            .transpose()?;
        let (page, cursor) =
            self.prove_page(&view, &commitment, &header, note.tree_head.size, None)?;
        Ok(([header.encode(), page].concat(), cursor))
    }

    fn next_chunk(
        &self,
        view: &CollectionView,
        request: &CompletenessProofRequest<'_>,
        cursor: &str,
    ) -> Result<ProofChunk> {
        let bytes = URL_SAFE_NO_PAD.decode(cursor).unwrap_or_default();
        let decoded: Option<(u64, u64, Vec<u8>, u64)> = BinaryField::decode_from(&mut &bytes[..]);
        let (commitment_seq, tree_size, bound_bytes, bound_seq) =
            decoded.ok_or_else(|| Error::invalid("invalid cursor; use a next_cursor as it is"))?;
        let commitment =
            view.collection.map_commitments()?.into_iter().find(|it| it.seq == commitment_seq);
        let commitment = commitment
            .filter(|it| it.seq < tree_size && tree_size <= view.collection.ledger.tiles().size())
            .ok_or_else(expired_commitment_error)?;
        self.prove_page(
            view,
            &commitment,
            &build_head(view, &commitment, request, tree_size)?,
            tree_size,
            Some(Bound { bytes: bound_bytes, seq: bound_seq }),
        )
    }

    /// A commitment that is complete for `view`. One from before `time_us_min` is used only if no new one can be
    /// made. The answer shows its time.
    fn fresh_commitment(
        &self,
        view: &CollectionView,
        mut time_us_min: i64,
    ) -> Result<Arc<LiveCommitment>> {
        // The coverage states how far the history of a followed table is complete.
        let coverage = self.handle.coverage(&view.descriptor.name)?;
        let current = view.current_commitment()?;
        // The follower of a quiet table advances without a new leaf, and so does a change of the event time.
        let has_same_facts = |commitment: &LiveCommitment| {
            let facts = commitment.proof_metadata.clone().map(|it| it.1).unwrap_or_default();
            facts.coverage == coverage
                && facts.time_settings.each_ref() == view.descriptor.settings.time_settings()
        };
        if let Some(current) = current.as_ref().filter(|it| !has_same_facts(it)) {
            time_us_min = time_us_min.max(current.time_us + 1);
        }
        match current {
            Some(current) if current.time_us >= time_us_min => Ok(current),
            current => self
                .new_commitment(view, time_us_min, coverage.as_ref())
                .or_else(|error| current.filter(|_| only_prevents_new_leaf(&error)).ok_or(error)),
        }
    }

    fn new_commitment(
        &self,
        view: &CollectionView,
        time_us_min: i64,
        coverage: Option<&Coverage>,
    ) -> Result<Arc<LiveCommitment>> {
        if self.shard.env.read_only {
            let detail = "the newest records are in no statement, and a database that was opened read-only cannot make one; \
                          open it for writing, or ask for the last statement with `last`";
            return Err(Error::new(Code::ReadOnly, detail));
        }
        if self.shard.env.durability == Durability::None {
            return Err(signing_disabled_error());
        }
        MapCommitmentWriter::new(self.shard, view).get_or_commit(time_us_min, coverage)
    }

    /// The newest commitment that witnesses have cosigned, or else the newest one.
    fn last_commitment(&self, view: &CollectionView) -> Result<Arc<LiveCommitment>> {
        let witnessed_size = self
            .last_cosigned_checkpoint(&view.descriptor.name)?
            .map_or(0, |note| note.tree_head.size);
        let commitments = view.collection.map_commitments()?;
        commitments.iter().rfind(|it| it.seq < witnessed_size).or(commitments.last()).cloned().ok_or_else(|| {
            let detail =
                "this node has no statement to prove from: none was made, or an erasure, a crash or a new leader has invalidated it; ask without `last` first";
            Error::new(Code::PreconditionFailed, detail)
        })
    }

    /// The page at `start_bound`, or the first one, for a checkpoint of `tree_size` leaves.
    fn prove_page(
        &self,
        view: &CollectionView,
        commitment: &LiveCommitment,
        header: &AnswerHeader,
        tree_size: u64,
        start_bound: Option<Bound>,
    ) -> Result<ProofChunk> {
        let collection = &view.collection;
        let ledger = &view.collection.ledger;
        commitment.mark_used(&self.shard.env);
        let root = root_at(&ledger.tiles(), tree_size)?;
        let checkpoint =
            Checkpoint { origin: String::new(), size: tree_size, root, extensions: Vec::new() };
        let explain_error = |error: Error| match error.code() {
            Code::IntegrityViolation => Error::new(
                Code::Corrupt,
                format!(
                    "the files of collection {:?} give an invalid completeness proof; run `blockdb verify`: {}",
                    view.descriptor.name,
                    error.detail()
                ),
            ),
            // Only the last statement can end before `as_of_seq`.
            Code::Unverified => Error::new(
                Code::PreconditionFailed,
                "the last statement ends before as_of_seq; ask without `last`",
            ),
            _ => error,
        };
        let mut checker = Checker::new(header, &checkpoint).map_err(explain_error)?;
        start_bound.map_or(Ok(()), |start_bound| checker.skip_to(start_bound))?;
        let prover = MapProver {
            ledger,
            tree_size,
            erasures: &collection.erasures_including_pending(),
            is_expired: &|seq| self.shard.has_expired_among(view, seq..seq + 1),
            runs: &commitment.runs[header.map as usize],
            query: &header.question,
            records_max: PAGE_RECORDS_MAX.min(collection.leaves_per_shortest_run() as usize / 2),
        };
        let page = prover.prove_page(checker.remaining_range())?;
        checker.verify_page(&page).map_err(explain_error)?;
        let cursor = (!checker.is_complete()).then(|| {
            let mut bytes = Vec::new();
            let next_bound = checker.remaining_range().start.clone();
            (commitment.seq, tree_size, next_bound.bytes, next_bound.seq).encode_to(&mut bytes);
            URL_SAFE_NO_PAD.encode(bytes)
        });
        Ok((page.encode(), cursor))
    }
}

/// The line that dates the state after `as_of_seq`: the last block header that no ignored record precedes, or else the
/// first leaf.
fn as_of_date_line(view: &CollectionView, as_of_seq: u64, tree_size: u64) -> Result<NoteSignature> {
    let collection = &view.collection;
    let mut seq = as_of_seq.saturating_add(1).min(tree_size - 1);
    while seq > 0 && collection.read_leaf_without_body(seq)?.kind != LeafKind::BlockHeader {
        seq -= 1;
    }
    let (mut leaves, path) =
        prove_leaves(&collection.ledger, [collection.read(seq)?].iter(), tree_size)?;
    // The date needs neither the salt nor the body.
    leaves[0].opening = None;
    Ok(as_of_time_line(&leaves, &path))
}

/// The head for a checkpoint of `tree_size` leaves, without its note.
fn build_head(
    view: &CollectionView,
    commitment: &LiveCommitment,
    request: &CompletenessProofRequest<'_>,
    tree_size: u64,
) -> Result<AnswerHeader> {
    let collection = &view.collection;
    let end_seq = commitment.content.end;
    let maps = commitment.content.maps.iter().map(|map| (&map.definition, &map.kinds[..]));
    let map_index = request.choose_map(maps)?.ok_or_else(|| {
        Error::new(
            Code::PreconditionFailed,
            "the last statement has no map for this filter; ask without `last`",
        )
    })?;
    let mut leaves = vec![collection.read(end_seq - 1)?];
    for seq in (end_seq..tree_size).take(BLOCK_HEADERS_MAX) {
        if seq != commitment.seq
            && collection.read_leaf_without_body(seq)?.kind != LeafKind::BlockHeader
        {
            break;
        }
        leaves.push(collection.read(seq)?);
    }
    if leaves.iter().all(|leaf| leaf.seq != commitment.seq) {
        leaves.push(collection.read(commitment.seq)?);
    }
    let (leaves, path) = prove_leaves(&collection.ledger, leaves.iter(), tree_size)?;
    Ok(AnswerHeader {
        question: request.query.clone(),
        map: map_index as u64,
        checkpoint: String::new(),
        leaves,
        path,
        since: None,
    })
}

impl CompletenessProofRequest<'_> {
    /// The position of the map that can prove the query. A map that fits but cannot prove it gives the reason as an
    /// error.
    pub(super) fn choose_map<'m>(
        &self,
        maps: impl Iterator<Item = (&'m MapDefinition, &'m [ValueKinds])>,
    ) -> Result<Option<usize>> {
        let wants_totals = self.query.form == ResultForm::Totals;
        let candidates = maps.enumerate().filter(|(_, (map, _))| {
            self.query.fits(map) && (self.sum_field.is_none() || self.sum_field == map.sum())
        });
        let best = candidates
            .min_by_key(|(_, (map, _))| (wants_totals && map.sum().is_none(), map.fields().len()));
        best.map(|(index, (map, kinds))| self.query.window(map, kinds).map(|_| index)).transpose()
    }

    /// Refuses a query whose result would count the records that `soft_delete_field` marks.
    fn refuse_soft_deleted(&self, name: &str, soft_delete_field: Option<&str>) -> Result<()> {
        let Some(field) = soft_delete_field.filter(|it| self.query.counts_soft_deleted(it)) else {
            return Ok(());
        };
        let advice = if self.query.filter.to_object().contains("$key") {
            "no index has the key, so ask for one key, or for the evidence file of a period"
                .to_owned()
        } else {
            format!(
                "make an index provable whose first field is {field}, and add {{{field:?}: null}} to the filter; \
                 records in which it is false need a proof with that value"
            )
        };
        Err(Error::invalid(format!(
            "queries of collection {name:?} leave out soft-deleted records, but maps have them; {advice}"
        )))
    }

    /// Refuses a query that no map of the collection can prove, before a commitment is made for it.
    pub(super) fn validate(&self, descriptor: &CollectionDescriptor) -> Result<()> {
        let name = &descriptor.name;
        let filter = self.query.filter.try_to_object()?;
        self.query.check()?;
        if self.sum_field.is_some() && self.query.form != ResultForm::Totals {
            return Err(Error::invalid("a sum is a part of totals; ask for these"));
        }
        if filter.contains("$time") {
            let advice = match period::times_of(&self.query.filter) {
                Some(_) => "`blockdb evidence` of this version proves a period without one",
                None => "an evidence file proves a period that has no other condition",
            };
            let detail = format!("no map has the commit time, but {advice}");
            return Err(Error::new(Code::PreconditionFailed, detail));
        }
        self.query.check_time_operands().map_err(|error| error.with_code(Code::InvalidArgument))?;
        if !descriptor.settings.provable {
            let detail = format!(
                "collection {name:?} has no maps, so its completeness proofs are off; configure it with provable=true"
            );
            return Err(Error::new(Code::PreconditionFailed, detail));
        }
        self.refuse_soft_deleted(name, descriptor.settings.ended_field.as_deref())?;
        let maps = descriptor.map_definitions()?;
        if self.choose_map(maps.iter().map(|map| (map, &[][..])))?.is_some() {
            return Ok(());
        }
        if let Some((operator, _)) =
            filter.iter().find(|(name, _)| ["$and", "$or", "$nor", "$not"].contains(name))
        {
            return Err(Error::invalid(format!(
                "a filter with {operator} cannot be proven; use equalities, and at most one range"
            )));
        }
        let describe_map = |map: &MapDefinition| {
            let fields = if map.is_key_map() {
                "$key".to_owned()
            } else {
                map.fields().collect::<Vec<_>>().join(",")
            };
            map.sum().map_or(fields.clone(), |sum| format!("{fields} with the sum of {sum}"))
        };
        let requirement = match (self.sum_field, self.query.form) {
            (Some(sum), _) => format!(" and has the sum of {sum}"),
            (None, ResultForm::Totals) => " (totals need an index)".to_owned(),
            (None, _) => String::new(),
        };
        let detail = format!(
            "collection {name:?} has no provable index that begins with the fields of the filter{requirement}; its maps are: {}",
            maps.iter().map(describe_map).collect::<Vec<_>>().join("; ")
        );
        Err(Error::new(Code::PreconditionFailed, detail))
    }
}

/// Whether this error only prevents a leaf with the present time, so that a proof up to an earlier time is still
/// possible.
pub(super) fn only_prevents_new_leaf(error: &Error) -> bool {
    use Code::{NotLeader, RateLimited, ReadOnly, StorageFull, Unsupported};
    [ReadOnly, NotLeader, RateLimited, StorageFull, Unsupported].contains(&error.code())
}

fn expired_commitment_error() -> Error {
    let detail = "the statement of this completeness proof cannot be used any more: records were erased, the leader has changed, or its cursor \
                  was not used for a minute; ask again from the beginning";
    Error::new(Code::PreconditionFailed, detail)
}
