//! Checks the checkpoint and the receipt that the caller passes to a verification. Their signatures
//! are checked first, by keys alone, as a client does. The signed roots are then compared with the
//! ledger.

use crate::collection::{Descriptor, Status};
use crate::database::Database;
use crate::database::verify::signatures::{KnownKeys, Promise};
use crate::database::verify::{ErasedBy, Fault, VerifyOptions, VerifyReport, add_error};
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Result};
use crate::ledger::Slot;
use crate::maps::Expected;
use crate::proof::answer::{Answer, is_answer};
use crate::proof::history::{replaced_log, second_history};
use crate::proof::{
    CheckOptions, Checkpoint, LogName, Note, Receipt, TlogProof, check_receipt, decode_leaf,
};
use crate::shard::state::{ShardState, View};

/// The checkpoint and the receipt from the caller, not yet verified.
#[derive(Default)]
pub(in crate::database) struct Claims {
    checkpoint: Option<(String, Checkpoint)>,
    receipt: Option<(Receipt, Checkpoint)>,
    answer: Option<(Answer, Checkpoint)>,
}

/// Used as the file name in faults of the checkpoint or the receipt.
const AGAINST: &str = "against";
const EXPECT: &str = "expect";

impl Claims {
    /// Parses both. Returns `invalid_argument` if one is malformed or if they belong to different
    /// logs.
    pub fn read(options: &VerifyOptions) -> Result<Claims> {
        let mut claims = Claims::default();
        if let Some(note) = &options.against {
            let checkpoint = read_note(note).map_err(|error| malformed(AGAINST, &error))?;
            claims.checkpoint = Some((note.clone(), checkpoint));
        }
        if let Some(bytes) = options.expect.as_ref().filter(|bytes| is_answer(bytes)) {
            let read =
                Answer::decode(bytes).and_then(|it| Ok((read_note(&it.head.checkpoint)?, it)));
            let (checkpoint, answer) = read.map_err(|error| malformed(EXPECT, &error))?;
            claims.answer = Some((answer, checkpoint));
        } else if let Some(bytes) = &options.expect {
            let receipt = Receipt::read(bytes).map_err(|error| malformed(EXPECT, &error))?;
            let checkpoint = TlogProof::parse(&receipt.proof)
                .and_then(|proof| read_note(&proof.checkpoint))
                .map_err(|error| malformed(EXPECT, &error))?;
            claims.receipt = Some((receipt, checkpoint));
        }
        let origins: Vec<&str> = claims.checkpoints().map(|of| &*of.origin).collect();
        if let [one, other] = origins[..]
            && one != other
        {
            return Err(Error::invalid(format!(
                "`against` is of the log {one:?}, but `expect` is of {other:?}; verify them \
                 separately"
            )));
        }
        Ok(claims)
    }

    fn checkpoints(&self) -> impl Iterator<Item = &Checkpoint> {
        let against = self.checkpoint.iter().map(|(_, checkpoint)| checkpoint);
        let answer = self.answer.iter().map(|(_, checkpoint)| checkpoint);
        against.chain(self.receipt.iter().map(|(_, checkpoint)| checkpoint)).chain(answer)
    }

    /// The origin of the log to which they belong.
    pub fn origin(&self) -> Option<&str> {
        self.checkpoints().next().map(|checkpoint| &*checkpoint.origin)
    }

    /// Verifies the signatures, which needs no ledger. Returns those that are valid; the others
    /// become faults.
    pub fn promises(self, keys: &KnownKeys, faults: &mut Vec<Fault>) -> Held {
        let mut held = Held { checkpoints: Vec::new(), receipt: None, answer: None };
        if let Some((note, checkpoint)) = self.checkpoint {
            match keys.verify(&note) {
                Ok(_) => held.checkpoints.push(("the checkpoint given", checkpoint)),
                Err(error) => faults.push(refused(AGAINST, &error)),
            }
        }
        if let Some((receipt, checkpoint)) = self.receipt {
            match checked(&receipt, keys) {
                Ok(seq) => {
                    held.checkpoints.push(("the checkpoint of the receipt given", checkpoint));
                    held.receipt = Some((receipt, seq));
                }
                Err(error) => faults.push(refused(EXPECT, &error)),
            }
        }
        if let Some((answer, checkpoint)) = self.answer {
            match keys
                .verify(&answer.head.checkpoint)
                .and_then(|_| Expected::of(&answer, &checkpoint))
            {
                Ok(expected) => {
                    held.checkpoints.push(("the checkpoint of the answer given", checkpoint));
                    held.answer = Some(expected);
                }
                Err(error) => faults.push(refused(EXPECT, &error)),
            }
        }
        held
    }
}

/// Whether two origins are those of different logs with one name.
pub(in crate::database) fn is_other_log(one: &str, other: &str) -> bool {
    one != other && LogName::of(one).name == LogName::of(other).name
}

/// The checkpoint and the receipt whose signatures are valid.
pub(in crate::database) struct Held {
    checkpoints: Vec<(&'static str, Checkpoint)>,
    receipt: Option<(Receipt, u64)>,
    pub answer: Option<Expected>,
}

impl Held {
    /// Whether neither of them is valid.
    pub fn is_empty(&self) -> bool {
        self.checkpoints.is_empty()
    }

    /// The roots that the ledger of `view` must have. A log that a line of the verifier keys accepts need not have those of
    /// the earlier logs of its name.
    pub fn roots(&self, view: &View, keys: &KnownKeys, report: &mut VerifyReport) -> Vec<Promise> {
        let mut promises = Vec::new();
        for (what, checkpoint) in &self.checkpoints {
            let mut promise =
                Promise::new(what, view.core.dir.clone(), checkpoint.size, checkpoint.root);
            promise.is_given = true;
            if let Some(origin) =
                keys.origin(view).filter(|own| is_other_log(own, &checkpoint.origin))
            {
                let (given, own) = (LogName::of(&checkpoint.origin), LogName::of(&origin));
                if keys.deciding.as_ref().is_some_and(|keys| keys.separates(given, own)) {
                    let name = &view.descriptor.name;
                    let why = format!("the verifier keys accept {own} in the place of {given}");
                    report.not_checked.push(format!("{name}: {what}, because {why}"));
                    continue;
                }
                let error = match given.number < own.number {
                    true => second_history(checkpoint, &origin),
                    false => replaced_log(&origin, &checkpoint.origin),
                };
                promise.of_other_log = Some(error.detail().to_owned());
            }
            promises.push(promise);
        }
        promises
    }

    /// Checks that the leaf of the receipt is in the log, byte for byte.
    pub fn check_leaf(&self, view: &View, faults: &mut Vec<Fault>) -> Result<()> {
        let Some((receipt, seq)) = &self.receipt else { return Ok(()) };
        let mut fault = |what: &str| {
            let file = view.core.dir.clone();
            faults.push(Fault::of_file(view, file, Some(*seq), what.to_owned()));
        };
        if *seq >= view.end_seq {
            fault("the log ends before the leaf of the receipt: it was rolled back");
            return Ok(());
        }
        let mut bytes = Vec::with_capacity(receipt.leaf.len());
        let read = view.core.read(*seq).and_then(|leaf| leaf.encode(view.core.id.0, &mut bytes));
        match read {
            Ok(()) if bytes == receipt.leaf => {}
            Ok(()) => fault("the leaf differs from the one in the receipt: it was rewritten"),
            Err(error) => add_error(&view.descriptor.name, &view.core.dir, error, faults)?,
        }
        Ok(())
    }

    /// The erasure of the record in the receipt. `None` if it was not erased.
    pub fn erased_by(&self, view: &View) -> Result<Option<ErasedBy>> {
        let Some((_, seq)) = self.receipt else { return Ok(None) };
        let core = &view.core;
        for leaf in core.erasures.load_full().leaves_about(seq) {
            let erasure = core.erasure_at(leaf)?;
            if erasure.positions.contains(seq) {
                let time = Timestamp::from_micros(core.read_leaf(leaf)?.time_us).to_string();
                return Ok(Some(ErasedBy { seq: leaf, time, reason: erasure.reason }));
            }
        }
        Ok(None)
    }
}

impl Database {
    /// Whether `origin` names this collection's log, or did so before a restore or a recovery.
    pub(in crate::database) fn had_origin(
        &self,
        keys: &KnownKeys,
        view: &View,
        origin: &str,
    ) -> Result<bool> {
        if keys.origin(view).as_deref() == Some(origin) {
            return Ok(true);
        }
        if keys.unreadable {
            // The keys contain the database's name. Without them, only the log's name is known.
            return Ok(origin.rsplit('/').next() == Some(&view.descriptor.log_name()));
        }
        let own = keys.pairs.first().and_then(|pair| origin.strip_prefix(pair.log.name()));
        let Some(log_name) = own.and_then(|rest| rest.strip_prefix('/')) else { return Ok(false) };
        if log_name.split('~').next() != Some(&view.descriptor.name) {
            return Ok(false);
        }
        let (state, own) = (self.shard.snapshot(), &view.descriptor);
        if has_recorded_log(&state, own, log_name)? {
            return Ok(true);
        }
        // A further group does not know the origins from before a restore, and no group those from before a recovery elsewhere. So
        // the live collection takes the logs of its name that no dropped one had.
        if own.status != Status::Live || !(state.is_part || own.recovered_seq.is_some()) {
            return Ok(false);
        }
        let others = state.collections.values().map(|other| &other.descriptor);
        for other in
            others.filter(|it| it.name == own.name && it.id != own.id && it.status.is_own())
        {
            if has_recorded_log(&state, other, log_name)? {
                return Ok(false);
            }
        }
        Ok(keys.origin(view).is_some_and(|own| is_other_log(&own, origin)))
    }

    /// The fault for a valid checkpoint or receipt of the dropped collection `view`, if another collection has its name now.
    /// The dropped log is intact, but readers of that name get another history.
    pub(in crate::database) fn replaced_fault(
        &self,
        held: &Held,
        keys: &KnownKeys,
        view: &View,
    ) -> Option<Fault> {
        let (_, checkpoint) = held.checkpoints.first()?;
        let state = self.shard.snapshot();
        let live = state.by_name(&view.descriptor.name).ok();
        let live = live.filter(|live| live.core.id != view.core.id)?;
        let origin = keys.origin(live)?;
        let (earlier, later) = (LogName::of(&checkpoint.origin), LogName::of(&origin));
        let is_accepted = keys.deciding.as_ref().is_some_and(|keys| keys.separates(earlier, later));
        // No file is damaged, so the fault names the caller's argument.
        let argument =
            if held.receipt.is_some() || held.answer.is_some() { EXPECT } else { AGAINST };
        let error = (!is_accepted).then(|| second_history(checkpoint, &origin))?;
        Some(Fault { reason: error.reason(), ..Fault::new(argument, error.detail()) })
    }

    /// The fault for a valid checkpoint or receipt whose log is missing in this database. Returns
    /// `invalid_argument` if it more likely belongs to another database.
    pub(in crate::database) fn unknown_log(
        &self,
        origin: &str,
        held: &Held,
        keys: &KnownKeys,
    ) -> Result<Fault> {
        let own = keys.pairs.first().map(|pair| format!("{}/", pair.log.name()));
        let ours = own.as_ref().is_some_and(|own| origin.starts_with(own));
        if held.is_empty() || !(ours || keys.are_pinned) {
            let name = own.unwrap_or_else(|| "a database without keys".to_owned());
            return Err(Error::invalid(format!(
                "the checkpoint or receipt is of {origin:?}, this is {name}"
            )));
        }
        Ok(Fault::new(
            &self.shard.env.dir,
            format!(
                "the checkpoint or receipt was signed by the log {origin:?}, which is missing: \
                 the database was rolled back or replaced"
            ),
        ))
    }
}

/// Whether a revision of a descriptor in this group has the log `log_name`.
fn has_recorded_log(state: &ShardState, descriptor: &Descriptor, log_name: &str) -> Result<bool> {
    if descriptor.id == state.system {
        // The first descriptor of the system collection is not stored.
        return Ok(log_name == descriptor.name);
    }
    for leaf in state.collections[&state.system].history(descriptor.key().as_bytes())? {
        if let Slot::Live { body, .. } = leaf.slot
            && Descriptor::from_document(&Document::from_canonical(body)?)?.log_name() == log_name
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn read_note(note: &str) -> Result<Checkpoint> {
    Checkpoint::parse_text(Note::parse(note)?.text())
}

/// Checks a receipt. Returns the sequence number of its leaf.
fn checked(receipt: &Receipt, keys: &KnownKeys) -> Result<u64> {
    let Some(deciding) = &keys.deciding else {
        let detail = "the database has no key to verify it";
        return Err(Error::new(Code::Unverified, detail));
    };
    match check_receipt(receipt, deciding, CheckOptions::default()) {
        // Only witnesses are missing. The signature of the log is enough to compare its leaf.
        Err(error) if error.code() == Code::Unverified => {}
        checked => drop(checked?),
    }
    Ok(decode_leaf(&receipt.leaf)?.seq)
}

fn malformed(argument: &str, error: &Error) -> Error {
    Error::invalid(format!("{argument}: {}", error.detail()))
}

fn refused(argument: &str, error: &Error) -> Fault {
    Fault::new(argument, format!("verification failed: {}", error.detail()))
}
