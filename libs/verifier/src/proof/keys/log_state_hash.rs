//! The earlier states of a history that an auditor has verified. They connect a file with the newer checkpoint in the
//! auditor's file, without a consistency proof. Each is a comment line, so earlier verifiers ignore it.

use sha2::{Digest, Sha256};

use crate::proof::text_encoding::{hash_from_base64, to_base64};
use crate::proof::{Hash, LogName};

const LINE_PREFIX: &str = "# seen ";

/// A state of a log, as a hash. It leaves out the log generation, because a restored log has the states of
/// the one that it continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogStateHash(Hash);

impl LogStateHash {
    /// The state in which the log `origin` had `size` leaves with this `root`.
    pub fn of(origin: &str, size: u64, root: &Hash) -> LogStateHash {
        let name = LogName::of(origin).name.as_bytes();
        LogStateHash(Sha256::digest([&size.to_be_bytes()[..], root, name].concat()).into())
    }

    /// Its line in a file of verifier keys, with the line break.
    pub fn to_key_file_line(&self) -> String {
        format!("{LINE_PREFIX}{}\n", to_base64(&self.0))
    }

    /// Returns `None` for any other line.
    pub(super) fn parse(line: &str) -> Option<LogStateHash> {
        hash_from_base64(line.strip_prefix(LINE_PREFIX)?, "a state").ok().map(LogStateHash)
    }
}
