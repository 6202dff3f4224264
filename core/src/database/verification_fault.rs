//! A fault that the verification of a database or of a backup has found.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Reason};
use crate::shard::state::CollectionView;

/// A fault and its place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Fault {
    /// The file. It is `against`, `expect` or `verifier_key` if the data contradicts that argument, and `server` for a log that a
    /// server has sent.
    pub file: PathBuf,
    /// The offset of the fault, or of the smallest checksummed piece around it.
    pub offset: Option<u64>,
    /// The affected collection.
    pub collection: Option<String>,
    /// The affected block.
    pub block: Option<u64>,
    /// The affected leaf, or the first of several.
    pub seq: Option<u64>,
    /// A readable description.
    pub what: String,
    /// The cause, as one of the reasons that errors have. Most faults have none.
    #[serde(default, deserialize_with = "Reason::deserialize_if_known")]
    #[schemars(with = "Option<String>")]
    pub reason: Option<Reason>,
}

impl Fault {
    /// A fault of a whole file that belongs to no collection.
    pub(crate) fn new(file: impl Into<PathBuf>, what: impl Into<String>) -> Self {
        let file = file.into();
        let what = what.into();
        Fault { file, offset: None, collection: None, block: None, seq: None, what, reason: None }
    }

    /// A fault of a whole file of a collection, or of its entry for the leaf `seq`.
    pub(crate) fn in_file(
        view: &CollectionView,
        file: PathBuf,
        seq: Option<u64>,
        what: String,
    ) -> Self {
        Fault { collection: Some(view.descriptor.name.clone()), seq, ..Fault::new(file, what) }
    }

    /// The fault of a stored checkpoint that the keys have refused with `error`.
    pub(crate) fn invalid_signature(view: &CollectionView, file: PathBuf, error: &Error) -> Self {
        let what = format!("invalid signature: {}", error.detail());
        Fault { reason: Some(Reason::InvalidSignature), ..Fault::in_file(view, file, None, what) }
    }
}
