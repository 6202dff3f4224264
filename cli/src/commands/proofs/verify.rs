//! `verify`: re-hashes all data and compares it with the stored hashes and signatures. It writes nothing to the
//! database. Faults are printed on stdout. If there are any, the command fails with exit status 3.

use std::ffi::OsString;
use std::path::PathBuf;

use blockdb::{
    Code, ErasedBy, Error, Fault, Interrupted, NotCompared, Reason, Result, VerifyOptions,
    VerifyReport,
};
use clap::Args;
use indicatif::{HumanBytes, HumanCount};
use serde::Serialize;

use crate::args::{Cli, quoted};
use crate::commands::proofs::prove::read_checkpoint;
use crate::commands::proofs::published::{self, Compared, Published, is_place};
use crate::commands::proofs::receipt;
use crate::commands::proofs::verifier_key::trust;
use crate::commands::proofs::witnessed;
use crate::exit::Outcome;
use crate::interrupt;
use crate::output::{Output, printable, progress_bar};

const HEADINGS: [&str; 7] =
    ["collection", "blocks", "leaves", "signed", "records", "bytes", "root"];

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb verify
  blockdb --output json verify packages
  blockdb verify --against packages.checkpoint --verifier-key auditor.key
  blockdb verify --against s3://audit/checkpoints
  blockdb verify packages --from 1200

Every document, leaf, block and tile is hashed again. Block chain, Merkle tree and tables are
compared with the ledger, and the ledger with the signatures. Nothing is written, and a running
writer is not disturbed. Each fault names file, byte offset, block and record. Parts that were not
checked are listed. After a crash, records that are only in the log are hashed too.

Without --verifier-key, verify trusts the keys stored in the database. An attacker who can replace
the whole folder can also replace these keys. After a key rotation, an earlier verifier key is
enough, and the report names the new key. An interrupted run (Ctrl-C) prints the block from which to
continue. Exit status: 0 clean, 3 faults, 1 interrupted or too few witnesses.")]
pub struct Verify {
    /// Name of a collection; by default that of the checkpoint file, receipt or answer, and without one all
    name: Option<String>,
    /// Checkpoint that you have stored: the log must contain everything that was signed then. Or a folder, an S3 bucket or
    /// a web address with the checkpoints that a server has published
    #[arg(long, value_name = "FILE|PLACE")]
    against: Option<PathBuf>,
    /// Receipt that you have stored: its leaf must still be in the log. If its record was erased, the report says when
    /// and why. Or an answer: its question must give the same result on the log
    #[arg(long, value_name = "FILE")]
    expect: Option<PathBuf>,
    /// Start at this block. Earlier blocks are not read; their hashes in the tiles are trusted
    #[arg(long, value_name = "BLOCK", requires = "name")]
    from: Option<u64>,
    /// Trusted verifier keys: one key, or a file with one key per line
    #[arg(long, value_name = "KEY|FILE", env = "BLOCKDB_VERIFIER_KEY")]
    verifier_key: Option<OsString>,
    /// Minimum number of the witnesses in the verifier keys that must have cosigned each log
    #[arg(long, value_name = "N", requires = "verifier_key")]
    witnesses: Option<usize>,
}

impl Verify {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> Outcome {
        let options = self.options()?;
        // Listed before the database is opened, because a server may publish more meanwhile.
        let published = self.against.as_deref().filter(|place| is_place(place));
        let published = published.map(Published::list).transpose()?;
        let db = cli.open_files()?;
        let progress =
            progress_bar(0, "{bar:30} {human_pos} of {human_len} leaves, {per_sec}, {eta} left");
        let report = db.verify(&options, &|done, total| {
            progress.set_length(total);
            progress.set_position(done);
        });
        progress.finish_and_clear();
        let mut report = report?;
        let keys = options.verifier_keys.as_ref();
        if keys.is_some_and(|keys| keys.witness_count() > 0 && keys.witnesses_min() == 0) {
            let what = "whether the witnesses in the verifier keys have signed these logs; add --witnesses 1";
            report.not_checked.push(what.to_owned());
        }
        let compared = match published.filter(|_| report.interrupted.is_none()) {
            Some(published) => published.check(&db, &options).map(Some),
            None => Ok(None),
        };
        let published = compared.as_ref().ok().and_then(Option::as_ref);
        match output.is_json() {
            true => output.object(&Shown { report: &report, published })?,
            false => {
                let is_contradicted =
                    compared.as_ref().is_err_and(|error| error.code() == Code::IntegrityViolation);
                print(output, &report, is_contradicted)?;
                published.map_or(Ok(()), |found| published::print(output, found))?;
            }
        }
        match (report.faults.first(), &report.interrupted, compared) {
            (Some(first), _, Ok(_)) if keys.is_some() && has_only_wrong_signatures(&report) => {
                let advice = "first check that the verifier key is that of this database";
                Err(violation(&report, first).note(advice).into())
            }
            (Some(first), _, Ok(_)) => Err(violation(&report, first).into()),
            (Some(first), _, Err(error)) => {
                Err(violation(&report, first).note(error.detail()).into())
            }
            (None, Some(at), _) => Err(Error::new(Code::Unavailable, again(cli, at)).into()),
            (None, None, compared) => {
                compared?;
                if let Some(NotCompared { collection, what, is_unaudited }) = &report.not_compared {
                    let advice = match is_unaudited {
                        true => "Nothing proves that this answer is complete, so request a new one",
                        false => {
                            "Verify again, through the server if one runs. If this stays, the database may be an older copy"
                        }
                    };
                    let detail =
                        format!("the comparison was not made: {collection}: {what}. {advice}");
                    return Err(Error::because(Reason::NotCompared, detail).into());
                }
                Ok(keys.map_or(Ok(()), |keys| {
                    witnessed::require_all(&db, keys, &report, cli.url().is_some())
                })?)
            }
        }
    }

    fn options(&self) -> Result<VerifyOptions> {
        let keys = self.verifier_key.as_deref().map(|keys| trust(Some(keys), None));
        let against = self.against.as_deref().filter(|file| !is_place(file));
        let against = against.map(read_checkpoint).transpose()?;
        let mut verifier_keys = keys.transpose()?.map(|trust| trust.keys().clone());
        if let Some((keys, count)) = verifier_keys.as_mut().zip(self.witnesses) {
            keys.require_witnesses(count)?;
        }
        Ok(VerifyOptions {
            collection: self.name.clone(),
            threads: 0,
            verifier_keys,
            against,
            expect: self.expect.as_deref().map(receipt::read_or_answer).transpose()?,
            from_block: self.from,
            stop: Some(interrupt::watch()?),
        })
    }
}

/// The report in JSON.
#[derive(Serialize)]
struct Shown<'a> {
    #[serde(flatten)]
    report: &'a VerifyReport,
    #[serde(skip_serializing_if = "Option::is_none")]
    published: Option<&'a Compared>,
}

fn again(cli: &Cli, at: &Interrupted) -> String {
    let (name, block) = (&at.collection, at.from_block);
    let verify = format!("{} verify {}", cli.program, quoted(name));
    match block {
        0 => format!("interrupted before collection {name:?}; to continue: {verify}"),
        _ => format!(
            "interrupted before block {block} of {name:?}; to continue: {verify} --from {block}"
        ),
    }
}

/// Prints the report. `is_contradicted` says whether the comparison with published checkpoints has failed.
fn print(output: &mut Output, report: &VerifyReport, is_contradicted: bool) -> std::io::Result<()> {
    output.list(&report.collections, &HEADINGS, |each| {
        vec![
            each.name.clone(),
            each.blocks.to_string(),
            each.leaves.to_string(),
            each.signed_size.map_or_else(|| "-".to_owned(), |size| size.to_string()),
            each.records.to_string(),
            each.bytes.to_string(),
            each.root.clone(),
        ]
    })?;
    for fault in &report.faults {
        output.line(&format!("fault: {}", describe(fault)))?;
    }
    if let Some(ErasedBy { seq, time, reason }) = &report.erased_by {
        let reason = printable(reason);
        output.line(&format!(
            "erased: the record of the receipt, at {time}, by leaf {seq} of the log, because of: {reason}"
        ))?;
    }
    for what in &report.not_checked {
        output.line(&format!("not checked: {}", printable(what)))?;
    }
    let records: u64 = report.collections.iter().map(|each| each.records).sum();
    let bytes: u64 = report.collections.iter().map(|each| each.bytes).sum();
    output.line(&format!(
        "{}: {} records and {} of documents in {} collections re-hashed in {:.2} s, {} records/s, {}",
        match report.is_clean() && !is_contradicted {
            true => "clean",
            false if report.faults.is_empty() && !is_contradicted => "NOT COMPARED",
            false => "NOT CLEAN",
        },
        HumanCount(records),
        HumanBytes(bytes),
        report.collections.len(),
        report.seconds,
        HumanCount(report.records_per_second as u64),
        match report.faults.len() {
            0 if is_contradicted => "but the published checkpoints contradict them".to_owned(),
            0 => "no fault".to_owned(),
            1 => "1 fault".to_owned(),
            count => format!("{count} faults"),
        }
    ))
}

/// Describes a fault in one line: the location, then the problem.
pub fn describe(fault: &Fault) -> String {
    let mut place = fault.file.display().to_string();
    if let Some(offset) = fault.offset {
        place += &format!(" at byte {offset}");
    }
    if let Some(collection) = &fault.collection {
        place += &format!(", collection {collection:?}");
    }
    if let Some(block) = fault.block {
        place += &format!(", block {block}");
    }
    if let Some(seq) = fault.seq {
        place += &format!(", seq {seq}");
    }
    printable(&format!("{place}: {}", fault.what))
}

fn has_only_wrong_signatures(report: &VerifyReport) -> bool {
    report.faults.iter().all(|fault| fault.reason == Some(Reason::InvalidSignature))
}

fn violation(report: &VerifyReport, first: &Fault) -> Error {
    let detail = match report.faults.len() {
        1 => format!("verify found a fault: {}", describe(first)),
        count => format!("verify found {count} faults, the first: {}", describe(first)),
    };
    Error::new(Code::IntegrityViolation, detail).with_reason(first.reason)
}
