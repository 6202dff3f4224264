//! The one type of warning that reads and declarations have. The engine makes it, and each interface only shows it.

use std::sync::{Arc, Mutex, PoisonError};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Why a result can differ from what the caller expects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LeftOut")]
pub struct Warning {
    /// `unfit_values` or `unknown_field`. For a followed table also `before_history`, `gap`, `migration`, `erased_revision`,
    /// `follower_behind` or `after_history`. Later versions can add more.
    #[serde(default)]
    pub code: String,
    /// The field. It is `_change.gaps` for all that a history does not cover.
    pub field: String,
    /// The number of records.
    pub count: u64,
    /// False if `count` is a lower bound, for example because only the newest records were examined.
    pub is_exact: bool,
    /// A sentence for people.
    pub message: String,
    /// The beginning of the period that a history does not cover, RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// The end of that period.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
}

/// Another name of [`Warning`].
pub type LeftOut = Warning;

impl Warning {
    /// The code for values that a query could not compare, sort or add.
    pub const UNFIT_VALUES: &str = "unfit_values";
    /// The code for a field that no record has, and that is probably misspelt.
    pub const UNKNOWN_FIELD: &str = "unknown_field";

    /// The code for a declared schema that was not set, because the collection had it earlier.
    pub const EARLIER_SCHEMA: &str = "earlier_schema";
    /// The code for an index of an old worker that was not created. `field` is the name of the index.
    pub const INDEX_NOT_CREATED: &str = "index_not_created";
    /// The code for a failed index that is built again in the background. `field` is the name of the index.
    pub const INDEX_FAILED: &str = "index_failed";

    /// A warning about an unknown number of records.
    pub(crate) fn new(code: &str, field: &str, message: String) -> Warning {
        Warning {
            code: code.to_owned(),
            field: field.to_owned(),
            count: 0,
            is_exact: false,
            message,
            since: None,
            until: None,
        }
    }
}

/// Receives the warnings of reads. Clones share their content.
///
/// ```
/// # let db = blockdb::Db::open(":memory:")?;
/// # let payments = db.create_collection("payments", Default::default())?;
/// use blockdb::{QueryWarnings, doc};
/// payments.insert_many([doc! { "amount": "30.00" }, doc! { "amount": "1,200.00" }])?;
/// let tally = QueryWarnings::default();
/// assert_eq!(payments.find(doc! { "amount": { "$gt": 20 } })?.with_warnings(&tally).count()?, 1);
/// assert_eq!(tally.take()[0].count, 1);
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(Clone, Debug, Default)]
pub struct QueryWarnings(Arc<Mutex<Vec<Warning>>>);

impl QueryWarnings {
    /// Removes and returns the warnings. Those of a query arrive at the end of its result.
    pub fn take(&self) -> Vec<Warning> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Adds those warnings that it does not have yet.
    pub fn add(&self, entries: impl IntoIterator<Item = Warning>) {
        let mut warnings = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for entry in entries {
            if !warnings.contains(&entry) {
                warnings.push(entry);
            }
        }
    }
}

impl From<Vec<Warning>> for QueryWarnings {
    fn from(warnings: Vec<Warning>) -> Self {
        QueryWarnings(Arc::new(Mutex::new(warnings)))
    }
}
