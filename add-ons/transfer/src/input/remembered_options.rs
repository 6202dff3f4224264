//! How the earlier files of a collection were read. The reader uses this where the options and the file itself do not decide.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{DecimalSeparator, InputFormat, TypesByField};

/// The part of a collection's profile that the reader needs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RememberedReadOptions {
    /// The name of the encoding of files that are not valid UTF-8.
    pub encoding: Option<String>,
    pub decimal: Option<DecimalSeparator>,
    /// The mark with which numbers such as `1.200` were read, if no file has proven a mark since then.
    pub unproven_decimal: Option<DecimalSeparator>,
    /// The types that the user has declared.
    #[serde(rename = "declared")]
    pub declared_types: TypesByField,
    /// The types that were determined from values.
    #[serde(rename = "inferred")]
    pub inferred_types: TypesByField,
    /// The currency of each column of amounts.
    pub currencies: BTreeMap<String, String>,
    /// The columns that are named like codes, and have only got numbers that print the same again.
    pub exact_codes: BTreeSet<String>,
    /// The columns whose amounts had no marks such as `CR`.
    pub unmarked_amounts: BTreeSet<String>,
    /// How the user has described the table, if at all.
    pub layout: Option<DeclaredTableLayout>,
}

/// The options with which the user has described a table. They apply to tables with the same header.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeclaredTableLayout {
    pub format: Option<InputFormat>,
    pub separator: Option<u8>,
    /// The number of the line that has the header.
    #[serde(rename = "header")]
    pub header_line: Option<u64>,
    pub columns: Vec<String>,
    pub no_quotes: bool,
    /// The fields of the header. Empty if the table had none.
    #[serde(rename = "heading")]
    pub header_fields: Vec<String>,
}
