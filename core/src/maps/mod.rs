//! The files from which completeness proofs are made.
//!
//! A *map* is a sorted index of a collection. It consists of *runs*, each a sorted Merkle tree over the entries of
//! a range of leaves. A *map commitment* is the leaf that has the roots of the maps. This module builds runs from a
//! ledger, proves ranges of them, and audits commitments. `proof/answer` has the hashes, and `shard/maps` decides
//! when to build which run.
//!
//! ```text
//!   ledger ──▶ sorted chunks ──┬─merge─▶ run ──▶ pages of a completeness proof
//!            smaller runs ─────┘          └────▶ root of the map ──▶ commitment, or its audit
//! ```
//!
//! A run follows from the log, its definition and its leaves. So no manifest names the files, each replica builds
//! its own, and deleting one is always safe. A file never changes. Its name counts the erased records that it
//! leaves out.

pub mod audit;
mod build;
mod compare_proof;
mod entries;
mod folder;
mod pages;
mod prove;
mod reader;
mod run;
mod writer;

pub use build::{MapRunBuilder, committed_map_from_runs};
pub use compare_proof::{ProofLedgerDiff, ProvenResult};
pub use entries::{MapEntryBatch, MapEntryMeta};
pub use folder::{MAPS_FOLDER, RunFolder};
pub use prove::{MapProver, mismatched_types_line, prove_leaves};
pub use reader::RunScan;
pub use run::{MapRun, RunFooter};
pub use writer::MapRunWriter;
