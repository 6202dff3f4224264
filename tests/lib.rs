//! Test suites that span several crates, and the modules they share. Each integration test of this package checks one
//! claim about the whole engine. [`simulation`] drives most of them. [`history`] checks what concurrent transactions
//! observed. [`runtime`] runs Raft on virtual time.
//!
//! | suite | claim |
//! |---|---|
//! | `crash` | No acknowledged write is lost, no operation is applied partially, and everything verifies. Checked after a crash at every operation of scripted workloads, after a second crash during recovery, after an error of any operation, and after a full disk. Damage in the log is reported and never truncated. |
//! | `full_disk` | A full disk stops the new records of a server, and nothing else. The suite `cluster` checks this for three nodes. |
//! | `model` | Any sequence of calls, reopenings and crashes gives the same results as a plain map with a history. |
//! | `determinism` | The same log entries give the same leaves, salts, bodies, headers and roots, for all sizes, thread counts and interruptions. |
//! | `replicas` | Replicas of a shard have the same leaves, and a write is applied once or not at all, on any leader, and when proposals are refused, delayed or left unanswered. |
//! | `cluster` | Three nodes with real Raft lose no acknowledged write, stay equal, and accept writes again soon, under faults of network, disks, power and clocks. |
//! | `groups` | A transaction over several groups is applied completely or not at all, and a collection that moves keeps its writes, receipts, feed and results of requests, under lost and late messages, crashes and changes of leaders. A shard refuses wrong and late steps of a commit, and loses none in a crash at any disk operation. |
//! | `erasure` | After the erasure of a person, no file of the database and of its next backup contains the erased texts, also if crashes interrupt the erasure. |
//! | `retention` | Records are destroyed only by a time that the database trusts, and a change of rules shows their number first. |
//! | `removal` | Erased documents leave the files when a database is closed or opened, and a restore with a file of erasures does not bring them back. One erasure rewrites a small part of its collection. |
//! | `tamper` | Any single flipped byte in any file of a closed database is reported with the name of the file. So are exchanged, cut and earlier parts of encrypted files. |
//! | `kill` (in `cli/tests`) | `kill -9` of the real command loses no acknowledged write. |
//! | `processes` (in `cli/tests`) | If the process that serves a shared folder is killed, the others lose nothing and do nothing twice. |
//! | `lives` (in `cli/tests`) | Through years of writes, rules, erasures, restores, wrong clocks and kills, an honest operator causes no alarm, each defence notices a second history, no protected record is gone, and no erased one is back. |
//! | `memory` (in `cli/tests`) | A server stays within its formula for memory under any mix of large requests and readers that stall. Small calls succeed meanwhile, and no request is refused for good. |
//! | `liar` (in `cli/tests`) | An auditor with one file gets no success from a server that has the signing key and lies, and no alarm from an honest one. |
//! | `receipts` | Receipts and checkpoints of a real engine stay valid after crashes, faults and maintenance. No two signed statements contradict each other. A client that remembers a checkpoint detects rollbacks and forks. |
//! | `history` | An attacker without the signing key can rewrite or roll back a database so that it is consistent in itself. Every client that holds a verifier key, a checkpoint or a receipt rejects it. |
//! | `proofs` | For all pairs of tree sizes up to 1,024, the engine and [`auditor`], a verifier that shares no code with it, give the same verdict on inclusion and consistency proofs. Both reject every altered proof. |
//! | `answers` | Every known lie in an answer is refused, or reported by the audit of its statement. Answers agree with queries after writes, erasures and crashes, and no run keeps a trace of an erased value. |
//! | `vectors` | The engine and [`auditor`] both give the verdict recorded in each case of `tests/vectors`, and the generator reproduces the files. |
//! | `foreign` | Third-party crates accept the database's checkpoints, proofs, tile folders and COSE receipts, and reject each after a bit flip in any field. `cargo xtask foreign` also runs packages of Python, Node and Go. |
//! | `golden` | Databases written by released formats stay readable. They can be encrypted, and records can be erased from them. In `cli/tests`, it also continues the folders of a witness, a monitor and a cluster. |
//! | `words` | A word index is small, reads only the results of a search, keeps no erased word, and survives a kill, a repair and a restore. |
//! | `columns` | A count from columns leaves out replaced and erased records, and no column file keeps an erased value. |
//! | `queries` | Generated queries give the same results as SQLite. |
//! | `indexes` | Indexes and schemas are created and removed atomically, even if a crash interrupts the operation. |
//! | `log_positions` | A position in one log is rejected by every other log, also after a restore. Reading continues after the record it names. |
//! | `backup` | A backup holds one consistent state of a database in use. A restored database has the same records and proofs, even if a crash interrupts the backup or the restore. |
//! | `archive` | A collection with archived segments answers as a local one does, after a crash at any step and an outage from any request on. A changed, swapped or missing object is named. Erasures reach all objects, and a restored database shares none with its original. |
//! | `transactions` | A transaction sees its own writes, is applied completely or not at all, and leaves no lock. |
//! | `isolation` | Each anomaly known by name is attempted in a hand-written schedule, and prevented. |
//! | `histories` | One serial order that respects real time explains what concurrent transactions observed. |
//! | `packages` | Real documents are imported and indexed under a schema with every type and rule. |
//! | `checker` | The history checker finds every anomaly it knows, and reports no others. |
//! | `limits` | Memory, log size and open files stay within their limits. |
//!
//! Every run follows from one seed, and a failure prints the command that repeats it. [`simulation::campaign`] lists
//! the environment variables.
//!
//! - `cargo xtask test --only suites` runs an unoptimised build with a twentieth of each count, or less for the
//!   slowest tests. Its seed changes with the sources of the engine.
//! - `cargo xtask soak SUITE` runs an optimised build with half of each count and all assertions of BlockDB, for the time
//!   given. The profile `suites` in `Cargo.toml` describes how to switch on those of Raft.
//! - `cargo test -p blockdb-tests --release` runs the full counts without assertions.
//!
//! The suites themselves are tested too: `cargo xtask soak bugs` runs them with each of the deliberate defects in
//! `core/bugs.txt`, and each defect must make its suite fail.

pub mod auditor;
// Checks the database's proofs with third-party implementations.
pub mod foreign;
// An attacker who rewrites a closed database without its keys.
pub mod forger;
pub mod history;
pub mod packages;
pub mod runtime;
pub mod simulation;
pub mod vectors;

/// Returns true in a debug build, which is too slow for the full counts. The profile `suites` also enables assertions,
/// so `cfg!(debug_assertions)` cannot distinguish the two.
pub fn is_debug_build() -> bool {
    env!("BLOCKDB_PROFILE") == "debug"
}

/// The name of the running test program, as `cargo test --test` expects it. Cargo appends a hash to the name of the file.
pub fn test_program_name() -> String {
    let executable = std::env::current_exe().unwrap_or_default();
    let file = executable.file_name().unwrap_or_default().to_string_lossy();
    file.split('-').next().unwrap_or_default().to_owned()
}
