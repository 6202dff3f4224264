//! What protects a collection, and what is missing.
//!
//! ```text
//!   files of the database ──┐
//!                           ├─▶ TrustInputs ──▶ wording ──▶ five protections
//!   jobs of a server ───────┘
//! ```
//!
//! A database keeps no record of backups, copies and verifications that other processes have made. So such a
//! protection is `unknown` without a record, and `missing` only if the files show that it has not happened.
//!
//! The reader's browser checks none of this, so the best status of a protection is "claimed by the server".

mod verifications;
mod wording;

use blockdb::proof::{Assessment, CheckStatus, Note, NoteSignature, timestamp};
use blockdb::unstable::{CollectionSnapshot, Database};
use blockdb::{Error, Result, Timestamp};
use serde::Serialize;

pub use verifications::{Verification, Verifications};

/// The lengths of cosignatures: a time of eight bytes, and a signature with Ed25519 or ML-DSA-44 (C2SP
/// tlog-cosignature).
const COSIGNATURE_BYTES: [usize; 2] = [8 + 64, 8 + 2420];

/// The facts about one collection.
#[derive(Debug, Serialize)]
pub struct TrustReport {
    /// Its name.
    pub collection: String,
    /// The number of leaves in its log.
    pub size: u64,
    /// The folder for `--db` in the commands. `None` if they take the address of the server.
    pub folder: Option<String>,
    /// Signed, witnessed, published, verified and backed up, in this order.
    pub facts: [Protection; 5],
    /// The verdict, with one requirement for each fact.
    pub assessment: Assessment,
}

/// How far one kind of protection covers a collection.
#[derive(Debug, Serialize)]
pub struct Protection {
    /// `signed`, `witnessed`, `published`, `verified` or `backed_up`.
    pub name: &'static str,
    /// The summary.
    pub state: Coverage,
    /// Whether the copies are on the file system of the database. Then they are lost or replaced with it.
    pub is_local: bool,
    /// The time of the last success or verification, RFC 3339. Signatures have no time, so for them this is when the last
    /// signed block was closed.
    pub at: Option<String>,
    /// The number of leaves that are covered, if it is known.
    pub size: Option<u64>,
    /// Sentences for people.
    pub detail: String,
    /// The arguments of the `blockdb` command that helps, without `--db`.
    pub command: Option<Vec<String>>,
    /// The lines of a server's configuration that help.
    pub setting: Option<&'static str>,
}

/// The summary of a [`Protection`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Coverage {
    /// All records are covered.
    Complete,
    /// Newer records are not covered.
    Partial,
    /// No record is covered.
    Missing,
    /// The last attempt has found a problem.
    Failed,
    /// This process has no record of it.
    Unknown,
}

/// A time, and the number of leaves that were covered then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CoveredPrefix {
    /// Microseconds since 1970.
    pub at_us: i64,
    /// The number of leaves.
    pub leaf_count: u64,
}

/// The state of one regular job of a server for one collection.
#[derive(Clone, Debug)]
pub struct ProtectionJob<T> {
    /// Its last success.
    pub last_success: Option<T>,
    /// Why it fails now.
    pub failure: Option<String>,
    /// Whether it writes to the file system of the database.
    pub is_local: bool,
}

/// The regular jobs of a server. `None` for a job that is not configured.
#[derive(Clone, Debug, Default)]
pub struct ProtectionJobs {
    /// Asking witnesses. The database stores their signatures.
    pub witnessing: Option<ProtectionJob<()>>,
    /// Publishing checkpoints.
    pub publishing: Option<ProtectionJob<CoveredPrefix>>,
    /// Backups, with the commit time up to which the last one is complete, in microseconds since 1970.
    pub backups: Option<ProtectionJob<i64>>,
}

/// Everything that is known about a collection.
#[derive(Debug, Default)]
struct TrustInputs {
    name: String,
    size: u64,
    /// When the collection was created.
    created_us: i64,
    /// The time of the newest leaf.
    last_change_us: i64,
    /// Whether this is a folder without a server.
    is_serverless_folder: bool,
    /// Whether this is one of several nodes. Each has its own cosignatures.
    is_cluster_node: bool,
    signed_prefix: Option<CoveredPrefix>,
    /// The last cosigned checkpoint, and the names of its witnesses.
    witnessed: Option<(CoveredPrefix, Vec<String>)>,
    verification: Option<Verification>,
    /// A description of a damaged file.
    damage: Option<String>,
    jobs: ProtectionJobs,
}

/// Returns the facts about the collection `name`. Closes no block.
pub fn build_report(
    database: &Database,
    name: &str,
    jobs: ProtectionJobs,
    verifications: &Verifications,
) -> Result<TrustReport> {
    let signed = database.prover().last_checkpoint(name)?;
    let cosigned = database.prover().last_cosigned(name)?;
    let view = database.collection(name)?;
    let status = database.status();
    let mut damaged_files = database.damaged_files().into_iter();
    let damage = damaged_files.find(|it| !it.is_repaired && it.file.starts_with(view.dir()));
    let inputs = TrustInputs {
        name: name.to_owned(),
        size: view.end_seq,
        created_us: view.descriptor.created_us,
        last_change_us: if view.is_sealed() {
            prefix_with_close_time(&view, view.end_seq)?.map_or(i64::MAX, |prefix| prefix.at_us)
        } else {
            status.last_time_us
        },
        is_serverless_folder: status.is_read_only,
        is_cluster_node: database.is_replica(),
        signed_prefix: signed
            .map(|note| prefix_with_close_time(&view, note.tree_head.size))
            .transpose()?
            .flatten(),
        witnessed: cosigned
            .map(|it| read_cosignatures(&it.text, it.tree_head.size))
            .transpose()?
            .flatten(),
        verification: verifications.last(view.id),
        damage: damage.map(|damage| damage.what),
        jobs,
    };
    // The user can run the commands in any directory.
    let dir = std::path::absolute(database.dir());
    let dir =
        dir.map_err(|error| Error::storage("find the absolute path of", database.dir(), error))?;
    let folder = status.is_read_only.then(|| dir.display().to_string());
    let protections = wording::describe_protections(&inputs);
    let assessment = assess(&protections);
    Ok(TrustReport {
        collection: inputs.name,
        size: inputs.size,
        folder,
        facts: protections,
        assessment,
    })
}

fn assess(protections: &[Protection; 5]) -> Assessment {
    let mut assessment = Assessment::default();
    let topics = ["signature", "witnesses", "history", "records", "files"];
    for (topic, protection) in topics.into_iter().zip(protections) {
        let check_status = match protection.state {
            Coverage::Complete | Coverage::Partial if !protection.is_local => CheckStatus::Claimed,
            // The failure of a job contradicts no data.
            Coverage::Failed if topic == "records" => CheckStatus::Failed,
            _ => CheckStatus::Open,
        };
        assessment.add_requirement(topic, check_status, &protection.detail);
    }
    assessment
}

/// When the block that ends at `size` was closed.
fn prefix_with_close_time(view: &CollectionSnapshot, size: u64) -> Result<Option<CoveredPrefix>> {
    Ok(view.block_closed_at_us(size)?.map(|at_us| CoveredPrefix { at_us, leaf_count: size }))
}

/// The time of the newest cosignature in `note`, and the names of the witnesses.
fn read_cosignatures(note: &str, size: u64) -> Result<Option<(CoveredPrefix, Vec<String>)>> {
    let note = Note::parse(note)?;
    let is_cosignature = |line: &&NoteSignature| {
        COSIGNATURE_BYTES.contains(&line.signature.len()) && !timestamp::is_timestamp(line)
    };
    let lines = || note.signatures().iter().filter(is_cosignature);
    let times_s = lines().filter_map(|line| line.signature.first_chunk().copied());
    let Some(at_s) = times_s.map(i64::from_be_bytes).max() else { return Ok(None) };
    let mut names: Vec<String> = lines().map(|line| line.name.clone()).collect();
    names.sort();
    names.dedup();
    Ok(Some((CoveredPrefix { at_us: at_s.saturating_mul(1_000_000), leaf_count: size }, names)))
}

fn format_time(at_us: i64) -> String {
    Timestamp::from_micros(at_us).to_string()
}
