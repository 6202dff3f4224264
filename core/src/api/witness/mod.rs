//! Asks witnesses to cosign the checkpoints of a collection (C2SP tlog-witness).
//!
//! This module contains the protocol but no HTTP client, because the engine needs none. [`Witness`] sends requests with
//! a function of the caller. [`CosignExchange`] is the same in steps, for callers with an event loop.

use std::fmt;

use serde::ser::SerializeStruct;
use serde::{Serialize, Serializer};

use crate::api::collection::Collection;
use crate::api::operation::witnesses::AddCosignatures;
use crate::error::{Code, Error, Reason, Result};
use crate::proof::witness::{parse_cosignature_reply, parse_size_reply};
use crate::proof::{
    Acceptance, AddCheckpoint, Checkpoint, KeyKind, LogName, Note, NoteSignature, VerifierKey,
};

/// Requests for one checkpoint. The second one usually succeeds, because the witness has sent the size that it knows. More
/// are needed only if others send checkpoints of the same log meanwhile.
const REQUESTS_MAX: u32 = 4;
/// Characters of a witness's response that an error repeats.
const QUOTED_CHARS_MAX: usize = 1000;

/// The response of a witness to an HTTP request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WitnessReply {
    /// The HTTP status.
    pub status: u16,
    /// The body.
    pub body: String,
}

/// Sends the body of a request, and returns the response.
type SendFn = dyn Fn(&str) -> Result<WitnessReply> + Send + Sync;

/// A witness, and how to reach it.
///
/// ```
/// # fn post(_url: &str, _body: &str) -> blockdb::Result<(u16, String)> { Ok((200, String::new())) }
/// # fn ask(db: &blockdb::Db) -> blockdb::Result<()> {
/// use blockdb::proof::VerifierKey;
/// use blockdb::{Witness, WitnessReply};
///
/// let key = VerifierKey::parse(
///     "witness.example/w1+20324abe+BCmsuuFBvMrwsi4alNNNC8c2HlJtC/4SyJeUvJMilm3X",
/// )?;
/// // `post` is a function of any HTTP client.
/// let witness = Witness::new(key, |body| {
///     let (status, body) = post("https://witness.example/w1/add-checkpoint", body)?;
///     Ok(WitnessReply { status, body })
/// })?;
/// let cosigned = Witness::ask_all(&db.collection("orders"), &[witness], 1)?;
/// assert_eq!(cosigned.witnesses, ["witness.example/w1"]);
/// # Ok(())
/// # }
/// ```
pub struct Witness {
    key: VerifierKey,
    send: Box<SendFn>,
}

impl fmt::Debug for Witness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Witness").field(&self.key).finish()
    }
}

/// A checkpoint with the cosignatures of the witnesses that were asked.
#[derive(Debug)]
pub struct Cosigned {
    /// The checkpoint as a signed note.
    pub note: String,
    /// The witnesses that have signed it.
    pub witnesses: Vec<String>,
    /// The other witnesses, and why they have not.
    pub failures: Vec<(String, Error)>,
}

impl Cosigned {
    /// Fails with `integrity_violation` if a witness has signed another history of the log, and with `unavailable` if fewer
    /// than `witnesses_min` witnesses have signed.
    pub fn check(&self, witnesses_min: usize) -> Result<()> {
        let is_violation = |(_, error): &&(String, Error)| error.code() == Code::IntegrityViolation;
        if let Some((_, error)) = self.failures.iter().find(is_violation) {
            return Err(error.duplicate());
        }
        let signed_count = self.witnesses.len();
        if signed_count >= witnesses_min {
            return Ok(());
        }
        let origin = self.note.lines().next().unwrap_or_default();
        let failure_details: Vec<&str> =
            self.failures.iter().map(|(_, error)| error.detail()).collect();
        let failure_details = failure_details.join("; ");
        Err(Error::new(
            Code::Unavailable,
            format!(
                "only {signed_count} of {witnesses_min} needed witnesses have signed {origin}: {failure_details}"
            ),
        ))
    }
}

/// An element of `failures` in JSON.
#[derive(Serialize)]
struct WitnessFailureJson<'a> {
    witness: &'a str,
    code: Code,
    detail: &'a str,
}

impl Serialize for Cosigned {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        let failures = self.failures.iter().map(|(witness, error)| WitnessFailureJson {
            witness,
            code: error.code(),
            detail: error.detail(),
        });
        let mut fields = serializer.serialize_struct("Cosigned", 3)?;
        fields.serialize_field("note", &self.note)?;
        fields.serialize_field("witnesses", &self.witnesses)?;
        fields.serialize_field("failures", &failures.collect::<Vec<_>>())?;
        fields.end()
    }
}

impl Witness {
    /// A witness with the verifier key `key`. `send` sends a body to `<URL of the witness>/add-checkpoint` with the HTTP
    /// method POST, and returns the response. It should have a timeout.
    pub fn new(
        key: VerifierKey,
        send: impl Fn(&str) -> Result<WitnessReply> + Send + Sync + 'static,
    ) -> Result<Self> {
        check_witness_key(&key)?;
        Ok(Witness { key, send: Box::new(send) })
    }

    /// Signs the log of a collection, asks all witnesses to cosign the checkpoint, and stores their signatures.
    /// Checkpoints, receipts and tiles contain them from then on. A checkpoint that `witnesses_min` witnesses have signed is
    /// only replaced by one with as many. Returns an error if the log cannot be signed. A witness that fails does not
    /// stop the others.
    pub fn ask_all(
        collection: &Collection,
        witnesses: &[Witness],
        witnesses_min: usize,
    ) -> Result<Cosigned> {
        let mut note = Note::parse(&collection.checkpoint()?)?;
        let mut cosigned =
            Cosigned { note: String::new(), witnesses: Vec::new(), failures: Vec::new() };
        for witness in witnesses {
            let name = witness.key.name().to_owned();
            match witness.cosign(collection, &note.to_string()) {
                Ok(signature) => {
                    note.add_or_replace_signature(signature)?;
                    cosigned.witnesses.push(name);
                }
                Err(error) => cosigned.failures.push((name, error)),
            }
        }
        cosigned.note = note.to_string();
        if !cosigned.witnesses.is_empty() {
            let keys: Vec<VerifierKey> =
                witnesses.iter().map(|witness| witness.key.clone()).collect();
            store_cosignatures(collection, &cosigned.note, &keys, witnesses_min)?;
        }
        Ok(cosigned)
    }

    /// Asks the witness to cosign a signed checkpoint of a collection. Nothing is stored.
    pub fn cosign(&self, collection: &Collection, note: &str) -> Result<NoteSignature> {
        let mut exchange = CosignExchange::begin(collection, note, &self.key, 0)?;
        loop {
            let reply = (self.send)(&exchange.next_request_body()?)?;
            if let Some(signature) = exchange.handle_reply(&reply)? {
                return Ok(signature);
            }
        }
    }
}

/// Stores the cosignatures in `note`. See [`Witness::ask_all`].
pub fn store_cosignatures(
    collection: &Collection,
    note: &str,
    witnesses: &[VerifierKey],
    witnesses_min: usize,
) -> Result<usize> {
    let lines: Vec<String> = witnesses.iter().map(ToString::to_string).collect();
    let name = collection.name().to_owned();
    let note = note.to_owned();
    let witnesses = lines.join("\n");
    let operation = AddCosignatures { collection: name, note, witnesses, witnesses_min };
    collection.perform(&operation).map(|response| response.witnesses)
}

/// Requests to one witness about one checkpoint: send [`CosignExchange::next_request_body`], and pass the response to
/// [`CosignExchange::handle_reply`].
#[derive(Clone, Debug)]
pub struct CosignExchange {
    collection: Collection,
    witness: VerifierKey,
    note: String,
    checkpoint_text: String,
    checkpoint: Checkpoint,
    last_cosigned_size: u64,
    request_count: u32,
}

impl CosignExchange {
    /// Begins to ask `witness` about the checkpoint in `note`. `old_size` is the size of the last checkpoint of this log
    /// that the witness has cosigned, as far as the caller knows, or 0.
    pub fn begin(
        collection: &Collection,
        note: &str,
        witness: &VerifierKey,
        old_size: u64,
    ) -> Result<CosignExchange> {
        check_witness_key(witness)?;
        let signed_note = Note::parse(note)?;
        let text = signed_note.text().to_owned();
        let checkpoint = Checkpoint::parse_text(&text)?;
        // Witnesses ignore the signatures of others, and some limit the size of a request.
        let mut log_note = Note::unsigned(&*text)?;
        let log_signatures =
            signed_note.signatures().iter().filter(|line| line.name == checkpoint.origin);
        log_signatures.cloned().try_for_each(|line| log_note.push(line))?;
        Ok(CosignExchange {
            collection: collection.clone(),
            witness: witness.clone(),
            note: log_note.to_string(),
            checkpoint_text: text,
            // A size beyond the checkpoint is wrong or outdated. The witness sends the right one.
            last_cosigned_size: if old_size > checkpoint.size { 0 } else { old_size },
            checkpoint,
            request_count: 0,
        })
    }

    /// Returns the body of the next request. This reads the consistency path from the database.
    pub fn next_request_body(&mut self) -> Result<String> {
        self.request_count += 1;
        let size = self.checkpoint.size;
        let path = match self.last_cosigned_size {
            0 => Vec::new(),
            old_size if old_size == size => Vec::new(),
            old_size => self.collection.consistency(old_size, size)?.path,
        };
        let old_size = self.last_cosigned_size;
        let note = self.note.clone();
        Ok(AddCheckpoint { old_size, path, note }.to_string())
    }

    /// Reads the response. Returns the cosignature, or `None` if another request is needed.
    ///
    /// Errors: `unavailable` if the witness cannot respond now; `permission_denied` if it does not know the log or its
    /// key; `conflict` if it has cosigned a newer checkpoint of this log meanwhile; `integrity_violation` if the log
    /// does not continue the checkpoint that the witness has cosigned before, or if its signature is invalid.
    pub fn handle_reply(&mut self, reply: &WitnessReply) -> Result<Option<NoteSignature>> {
        let name = self.witness.name();
        let quoted_response: String = reply.body.trim().chars().take(QUOTED_CHARS_MAX).collect();
        let refusal_error = |code: Code, reason: &str| {
            let status = reply.status;
            Error::new(
                code,
                format!("the witness {name} {reason}: status {status}, {quoted_response:?}"),
            )
        };
        let other_history_error = || {
            let reason = "has cosigned another history of this log";
            // A witness of BlockDB knows both logs, so its advice is the better one. The protocol has only text.
            let advice = if quoted_response.contains("`accept ") {
                "only the witness's owner can add this line, to its file of logs".to_owned()
            } else {
                self.other_history_advice()
            };
            refusal_error(Code::IntegrityViolation, reason)
                .with_reason(Reason::OtherHistory)
                .note(advice)
        };
        match reply.status {
            200 => parse_cosignature_reply(&reply.body, &self.checkpoint_text, &self.witness).map(Some),
            409 => {
                let size = parse_size_reply(&reply.body);
                // Before version 1.0 of tlog-witness, this was the response if two roots of one size differ.
                let is_other_size = matches!(size, Ok(size) if size != self.last_cosigned_size);
                if self.last_cosigned_size == self.checkpoint.size && !is_other_size {
                    return Err(other_history_error());
                }
                self.last_cosigned_size = self.checked_size(size?)?;
                if self.request_count < REQUESTS_MAX {
Ok(None)
} else {
Err(refusal_error(Code::Unavailable, "reports another size each time"))
}
            }
            403 | 404 => Err(refusal_error(Code::PermissionDenied, "does not accept this log").note(
                "give its operator the lines of `blockdb verifier-key`; other software than BlockDB needs a key for each \
                 log, also for each new one, which `blockdb verifier-key --collection '*'` prints",
            )),
            422 => Err(other_history_error()),
            429 | 500.. => Err(refusal_error(Code::Unavailable, "cannot respond now")),
            _ => Err(refusal_error(Code::Unsupported, "refuses the request")),
        }
    }

    /// Checks the size of the last checkpoint that the witness has cosigned. The log may have fewer leaves now.
    fn checked_size(&self, size: u64) -> Result<u64> {
        let local_size = self.checkpoint.size;
        let name = self.witness.name();
        if size <= local_size {
            return Ok(size);
        }
        // Another process may have sent a newer checkpoint.
        let newest_size = match self.collection.last_checkpoint()? {
            Some(note) => Checkpoint::parse_text(Note::parse(&note)?.text())?.size,
            None => 0,
        };
        let origin = &self.checkpoint.origin;
        Err(if size <= newest_size {
            Error::new(
                Code::Conflict,
                format!("the witness {name} has cosigned a newer checkpoint of {origin} already"),
            )
        } else {
            Error::because(
                Reason::OtherHistory,
                format!(
                    "the witness {name} has cosigned {size} leaves of {origin}, but the log has only \
                     {newest_size}: it was rolled back"
                ),
            )
            .note(self.other_history_advice())
        })
    }

    /// What an operator can do if the witness has cosigned another history.
    fn other_history_advice(&self) -> String {
        let origin = &self.checkpoint.origin;
        let stale_copy_advice = "this folder is an older or a second copy of the database: serve the newest one; if that is lost, \
                     make a backup of this one and restore it, which begins logs that the witness's owner can accept";
        match LogName::of(origin).number {
            1 => stale_copy_advice.to_owned(),
            _ => format!(
                "if a restore has lost records, or the collection was created again, the witness's owner can add the \
                 line `{}` to its file of logs; otherwise {stale_copy_advice}",
                Acceptance::of(origin)
            ),
        }
    }
}

fn check_witness_key(key: &VerifierKey) -> Result<()> {
    match key.kind() {
        KeyKind::Witness => Ok(()),
        _ => Err(Error::invalid(format!("{key} is not the verifier key of a witness"))),
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
