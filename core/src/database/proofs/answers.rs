//! Completeness proofs of queries, which are called *answers*. This file chooses the map commitment, its map and the
//! checkpoint, and returns the answer page by page. Each page is checked as a client does before it is returned. A map
//! commitment is the leaf with the roots of the maps. Formats and messages call it a *statement*.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::{Proven, Prover, held_size, unsigned_mode};
use crate::collection::Descriptor;
use crate::disk::fields::Field;
use crate::error::{Code, Error, Result};
use crate::limits::{FRESH_US, PAGE_RECORDS_MAX};
use crate::maps::{MapProver, show, types_line};
use crate::proof::answer::followed::Coverage;
use crate::proof::answer::{
    Bound, Checker, Definition, Form, Head, Kinds, LogFacts, Question, date_line, period,
};
use crate::proof::{Checkpoint, LeafKind, Note, NoteSignature, root_at};
use crate::shard::derived::maps::stating::StatementWriter;
use crate::shard::environment::Durability;
use crate::shard::maps::Stated;
use crate::shard::state::View;
use crate::shard::two_phase::Reach;

/// How often a first page is begun again after an erasure or a damaged run.
const ATTEMPTS_MAX: usize = 8;
/// Limit of the headers after the statement's end that a head shows.
const HEADERS_MAX: usize = 16;

/// The request for a chunk of an answer.
#[derive(Clone, Debug)]
pub struct AnswerRequest<'a> {
    /// The query whose result is proven.
    pub question: Question,
    /// The field that totals must sum up.
    pub sum: Option<&'a str>,
    /// A checkpoint of the caller, from which the answer gets a consistency proof.
    pub since: Option<&'a str>,
    /// Whether to use an existing commitment, even if it lacks the newest records.
    pub last: bool,
    /// The cursor of the previous chunk.
    pub cursor: Option<&'a str>,
}

/// The bytes of a chunk, and the cursor of the next one.
type Piece = (Vec<u8>, Option<String>);

impl Prover<'_> {
    /// Returns the head and the first page of an answer, or the page at a cursor.
    pub fn prove_find(&self, name: &str, request: &AnswerRequest<'_>) -> Result<Piece> {
        self.scope.check_open()?;
        let mut attempts = 0;
        loop {
            let view = self.shard.readers().settled_view(name, Reach::Collection)?;
            request.check(&view.descriptor)?;
            let made = match request.cursor {
                Some(cursor) => self.next_piece(&view, request, cursor),
                None => self.first_piece(&view, request),
            };
            let Err(error) = made else { return made };
            let env = &self.shard.env;
            if error.code() == Code::Corrupt {
                env.pool.damages().note(&error);
            }
            attempts += 1;
            if error.code() != Code::Erased && !view.collection.discard_run(env, &error)? {
                return Err(error);
            }
            if request.cursor.is_some() || attempts == ATTEMPTS_MAX {
                return Err(outdated().note(error.detail()));
            }
        }
    }

    fn first_piece(&self, view: &View, request: &AnswerRequest<'_>) -> Result<Piece> {
        let held = request.since.map(held_size).transpose()?;
        if let Some(seq) = request.question.as_of_seq.filter(|seq| *seq >= view.end_seq) {
            return Err(Error::invalid(format!(
                "as_of_seq is {seq}, but the log ends with leaf {}",
                view.end_seq - 1
            )));
        }
        let since_us = match request.question.as_of_seq {
            Some(_) => i64::MIN,
            None => self.shard.env.times.now_us() - FRESH_US,
        };
        let stated = match request.last {
            true => self.last_statement(view)?,
            false => self.statement(view, since_us)?,
        };
        // An earlier statement keeps the meaning that it had.
        let ended = stated.facts.as_ref().and_then(|(_, facts)| facts.ended_field.as_deref());
        request.refuse_ended(&view.descriptor.name, ended)?;
        let (view, note) = self.signed_beyond(view, stated.seq)?;
        let proven = Proven::new(view.clone(), view.collection.read(stated.seq)?, note)?;
        let note = self.with_replacement(self.below_cosigned(proven)?)?.note;
        let mut head = head(&view, &stated, request, note.signed.size)?;
        head.checkpoint.clone_from(&note.text);
        let collection = &view.collection;
        let map = head.map as usize;
        let types = types_line(&request.question, &stated.statement.maps[map], &stated.runs[map])?;
        let mut lines = Vec::from_iter(types);
        if let Some((seq, _)) = &stated.facts {
            let (leaves, path) =
                show(&collection.ledger, [collection.read(*seq)?].iter(), note.signed.size)?;
            lines.push(LogFacts::line(&leaves, &path));
        }
        if let Some(seq) = request.question.as_of_seq {
            lines.push(date_of(&view, seq, note.signed.size)?);
        }
        if !lines.is_empty() {
            let mut signed = Note::parse(&note.text)?;
            lines.into_iter().try_for_each(|line| signed.put(line))?;
            head.checkpoint = signed.to_string();
        }
        head.since = held.map(|held| self.since(&view, &note.signed, &held)).transpose()?;
        let (page, cursor) = self.page(&view, &stated, &head, (note.signed.size, None))?;
        Ok(([head.encode(), page].concat(), cursor))
    }

    fn next_piece(&self, view: &View, request: &AnswerRequest<'_>, cursor: &str) -> Result<Piece> {
        let bytes = URL_SAFE_NO_PAD.decode(cursor).unwrap_or_default();
        let taken: Option<(u64, u64, Vec<u8>, u64)> = Field::take(&mut &bytes[..]);
        let (statement_seq, size, bytes, seq) =
            taken.ok_or_else(|| Error::invalid("invalid cursor; use a next_cursor as it is"))?;
        let stated = view.collection.statements()?.into_iter().find(|it| it.seq == statement_seq);
        let stated = stated
            .filter(|it| it.seq < size && size <= view.collection.ledger.tiles().size())
            .ok_or_else(outdated)?;
        self.page(
            view,
            &stated,
            &head(view, &stated, request, size)?,
            (size, Some(Bound { bytes, seq })),
        )
    }

    /// A commitment that is complete for `view`. One from before `since_us` is used only if no new one can be made.
    /// The answer shows its time.
    fn statement(&self, view: &View, mut since_us: i64) -> Result<Arc<Stated>> {
        let coverage = self.scope.coverage(&view.descriptor.name)?;
        let current = view.current_statement()?;
        // The follower of a quiet table advances without a new leaf.
        if let Some(current) = &current
            && current.facts.as_ref().and_then(|(_, facts)| facts.coverage.as_ref())
                != coverage.as_ref()
        {
            since_us = since_us.max(current.time_us + 1);
        }
        match current {
            Some(current) if current.time_us >= since_us => Ok(current),
            current => self
                .new_statement(view, since_us, coverage.as_ref())
                .or_else(|error| current.filter(|_| cannot_refresh(&error)).ok_or(error)),
        }
    }

    fn new_statement(
        &self,
        view: &View,
        since_us: i64,
        coverage: Option<&Coverage>,
    ) -> Result<Arc<Stated>> {
        if self.shard.env.read_only {
            let detail = "the newest records are in no statement, and a database that was opened read-only cannot make one; \
                          open it for writing, or ask for the last statement with `last`";
            return Err(Error::new(Code::ReadOnly, detail));
        }
        if self.shard.env.durability == Durability::None {
            return Err(unsigned_mode());
        }
        StatementWriter::new(self.shard, view).state(since_us, coverage)
    }

    /// The newest commitment that witnesses have cosigned, or else the newest one.
    fn last_statement(&self, view: &View) -> Result<Arc<Stated>> {
        let size = self.last_witnessed(&view.descriptor.name)?.map_or(0, |note| note.signed.size);
        let all = view.collection.statements()?;
        all.iter().rfind(|it| it.seq < size).or(all.last()).cloned().ok_or_else(|| {
            let detail =
                "this node has no statement to prove from: none was made, or an erasure, a crash or a new leader has invalidated it; ask without `last` first";
            Error::new(Code::PreconditionFailed, detail)
        })
    }

    /// The page at `from`, or the first one, for a checkpoint of `size` leaves.
    fn page(
        &self,
        view: &View,
        stated: &Stated,
        head: &Head,
        (size, from): (u64, Option<Bound>),
    ) -> Result<Piece> {
        let collection = &view.collection;
        let ledger = &view.collection.ledger;
        stated.note_use(&self.shard.env);
        let root = root_at(&ledger.tiles(), size)?;
        let checkpoint = Checkpoint { origin: String::new(), size, root, extensions: Vec::new() };
        let own = |error: Error| match error.code() {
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
        let mut checker = Checker::new(head, &checkpoint).map_err(own)?;
        from.map_or(Ok(()), |from| checker.skip_to(from))?;
        let prover = MapProver {
            ledger,
            size,
            erasures: &collection.erasures_for_table(),
            runs: &stated.runs[head.map as usize],
            question: &head.question,
            records_max: PAGE_RECORDS_MAX.min(collection.unit_leaves() as usize / 2),
        };
        let page = prover.page(checker.rest())?;
        checker.page(&page).map_err(own)?;
        let cursor = (!checker.is_complete()).then(|| {
            let mut bytes = Vec::new();
            let next = checker.rest().start.clone();
            (stated.seq, size, next.bytes, next.seq).put(&mut bytes);
            URL_SAFE_NO_PAD.encode(bytes)
        });
        Ok((page.encode(), cursor))
    }
}

/// The line that dates the state after `as_of_seq`: the last block header that no ignored record precedes, or else the
/// first leaf.
fn date_of(view: &View, as_of_seq: u64, size: u64) -> Result<NoteSignature> {
    let collection = &view.collection;
    let mut seq = (as_of_seq + 1).min(size - 1);
    while seq > 0 && collection.read_leaf(seq)?.kind != LeafKind::BlockHeader {
        seq -= 1;
    }
    let (mut leaves, path) = show(&collection.ledger, [collection.read(seq)?].iter(), size)?;
    leaves[0].opening = None;
    Ok(date_line(&leaves, &path))
}

/// The head for a checkpoint of `size` leaves, without its note.
fn head(view: &View, stated: &Stated, request: &AnswerRequest<'_>, size: u64) -> Result<Head> {
    let collection = &view.collection;
    let end = stated.statement.end;
    let maps = stated.statement.maps.iter().map(|map| (&map.definition, &map.kinds[..]));
    let map = request.choose(maps)?.ok_or_else(|| {
        Error::new(
            Code::PreconditionFailed,
            "the last statement has no map for this filter; ask without `last`",
        )
    })?;
    let mut leaves = vec![collection.read(end - 1)?];
    for seq in (end..size).take(HEADERS_MAX) {
        if seq != stated.seq && collection.read_leaf(seq)?.kind != LeafKind::BlockHeader {
            break;
        }
        leaves.push(collection.read(seq)?);
    }
    if leaves.iter().all(|leaf| leaf.seq != stated.seq) {
        leaves.push(collection.read(stated.seq)?);
    }
    let (leaves, path) = show(&collection.ledger, leaves.iter(), size)?;
    Ok(Head {
        question: request.question.clone(),
        map: map as u64,
        checkpoint: String::new(),
        leaves,
        path,
        since: None,
    })
}

impl AnswerRequest<'_> {
    /// The position of the map that can prove the query. A map that fits but cannot prove it gives the reason as an
    /// error.
    fn choose<'m>(
        &self,
        maps: impl Iterator<Item = (&'m Definition, &'m [Kinds])>,
    ) -> Result<Option<usize>> {
        let wants_totals = self.question.form == Form::Totals;
        let fitting = maps.enumerate().filter(|(_, (map, _))| {
            self.question.fits(map) && (self.sum.is_none() || self.sum == map.sum())
        });
        let best = fitting
            .min_by_key(|(_, (map, _))| (wants_totals && map.sum().is_none(), map.fields().len()));
        best.map(|(at, (map, kinds))| self.question.window(map, kinds).map(|_| at)).transpose()
    }

    /// Refuses a query whose result would count the records that `soft_delete_field` marks.
    fn refuse_ended(&self, name: &str, ended: Option<&str>) -> Result<()> {
        let Some(field) = ended.filter(|it| self.question.counts_ended(it)) else { return Ok(()) };
        let advice = match self.question.filter.to_object().contains("$key") {
            true => {
                "no index has the key, so ask for one key, or for the evidence file of a period"
                    .to_owned()
            }
            false => format!(
                "make an index provable whose first field is {field}, and add {{{field:?}: null}} to the filter"
            ),
        };
        Err(Error::invalid(format!(
            "queries of collection {name:?} leave out soft-deleted records, but maps have them; {advice}"
        )))
    }

    /// Refuses a query that no map of the collection can prove, before a commitment is made for it.
    fn check(&self, descriptor: &Descriptor) -> Result<()> {
        let name = &descriptor.name;
        let filter = self.question.filter.try_to_object()?;
        self.question.check()?;
        if self.sum.is_some() && self.question.form != Form::Totals {
            return Err(Error::invalid("a sum is a part of totals; ask for these"));
        }
        if filter.contains("$time") {
            let way = match period::times_of(&self.question.filter) {
                Some(_) => "`blockdb evidence` of this version proves a period without one",
                None => "an evidence file proves a period that has no other condition",
            };
            let detail = format!("no map has the commit time, but {way}");
            return Err(Error::new(Code::PreconditionFailed, detail));
        }
        if !descriptor.settings.provable {
            let detail = format!(
                "collection {name:?} has no maps, so its completeness proofs are off; configure it with provable=true"
            );
            return Err(Error::new(Code::PreconditionFailed, detail));
        }
        self.refuse_ended(name, descriptor.settings.ended_field.as_deref())?;
        let maps = descriptor.maps()?;
        if self.choose(maps.iter().map(|map| (map, &[][..])))?.is_some() {
            return Ok(());
        }
        if let Some((operator, _)) =
            filter.iter().find(|(name, _)| ["$and", "$or", "$nor", "$not"].contains(name))
        {
            return Err(Error::invalid(format!(
                "a filter with {operator} cannot be proven; use equalities, and at most one range"
            )));
        }
        let described = |map: &Definition| {
            let fields = if map.is_of_keys() {
                "$key".to_owned()
            } else {
                map.fields().collect::<Vec<_>>().join(",")
            };
            map.sum().map_or(fields.clone(), |sum| format!("{fields} with the sum of {sum}"))
        };
        let needs = match (self.sum, self.question.form) {
            (Some(sum), _) => format!(" and has the sum of {sum}"),
            (None, Form::Totals) => " (totals need an index)".to_owned(),
            (None, _) => String::new(),
        };
        let detail = format!(
            "collection {name:?} has no provable index that begins with the fields of the filter{needs}; its maps are: {}",
            maps.iter().map(described).collect::<Vec<_>>().join("; ")
        );
        Err(Error::new(Code::PreconditionFailed, detail))
    }
}

/// Whether this error only prevents a leaf with the present time, so that a proof up to an earlier time is still
/// possible.
pub(super) fn cannot_refresh(error: &Error) -> bool {
    use Code::{NotLeader, RateLimited, ReadOnly, StorageFull, Unsupported};
    [ReadOnly, NotLeader, RateLimited, StorageFull, Unsupported].contains(&error.code())
}

fn outdated() -> Error {
    let detail = "the statement of this completeness proof cannot be used any more: records were erased, the leader has changed, or its cursor \
                  was not used for a minute; ask again from the beginning";
    Error::new(Code::PreconditionFailed, detail)
}
