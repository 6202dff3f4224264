//! What a collection remembers about its imports. `docs/internals/format/import-state.md` describes the stored form.

use std::collections::BTreeMap;

use blockdb::unstable::collections::ImportProfile;
use blockdb::unstable::system::Host;
use blockdb::unstable::text::hex;
use blockdb::{Code, Collection, Error, Result};
use serde::{Deserialize, Serialize};

use crate::import::{Conversions, JournalFileEntry, KnownAccount, ReadingChanges};
use crate::input::RememberedReadOptions;

/// An attempt to change the profile fails only if another import has succeeded.
const ATTEMPTS_MAX: usize = 100;

/// How the files of a collection are read and shown, and which were imported last. It has no values of documents.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Profile {
    /// Whether the collection had no records before it got this profile. Only then, JSON amounts and the columns of CSV follow it.
    #[serde(rename = "is_original")]
    pub was_collection_empty: bool,
    pub conversions: Conversions,
    /// The columns of each kind of table. Rows are compared by these, also if a later file has more.
    #[serde(rename = "compared")]
    pub compared_columns: Vec<Vec<String>>,
    /// The options with which earlier imports have read their files.
    #[serde(rename = "reading")]
    pub read_options: RememberedReadOptions,
    pub reading_changes: ReadingChanges,
    /// Whether the dates of the last table began with two short numbers, like `03/04/2026`.
    pub has_numeric_dates: Option<bool>,
    /// The field with the list of documents, or the table or sheet of a dump or a workbook.
    pub records_at: Option<String>,
    /// Whether `records_at` was recognised as the list of a page. Then other objects with such a list are not unwrapped.
    pub is_page_list: bool,
    /// The accounts that the lines above the headers of tables have named.
    pub accounts: Vec<KnownAccount>,
    /// The last `time_format` that an import has named.
    pub time_format: Option<String>,
    /// Whether values that would be rejected are stored in another form, mostly as text.
    pub keep_all: bool,
    pub round_decimals: bool,
    pub expand_dots: bool,
    /// A top-level field whose text is a JSON object, and is stored as an object.
    pub unpack: Option<String>,
    /// The names of the constant fields that imports have added.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub added_fields: Vec<String>,
    /// The fields of a key that has several, with commas between them.
    pub key_fields: Option<String>,
    /// Whether documents without a key are compared with the stored ones.
    pub derives_keys_from_rows: bool,
    /// The names of the top-level fields, in the order of the files.
    #[serde(rename = "order")]
    pub field_order: Vec<String>,
    /// The number of decimals with which the files have written each column.
    #[serde(rename = "decimals")]
    pub decimals_by_column: BTreeMap<String, usize>,
    /// The last files without keys, the oldest first.
    pub files: Vec<JournalFileEntry>,
}

/// A profile, with the stored text from which it was read.
#[derive(Debug)]
pub struct StoredProfile {
    pub profile: Profile,
    /// The key for hashes of files and rows.
    pub secret: String,
    stored_text: String,
}

impl Default for StoredProfile {
    /// The profile before the first import, with a new secret.
    fn default() -> Self {
        let secret: [u8; 32] = Host::real().random.random_bytes();
        StoredProfile {
            profile: Profile::default(),
            secret: hex(&secret),
            stored_text: String::new(),
        }
    }
}

impl StoredProfile {
    /// Reads the profile.
    pub fn read(collection: &Collection) -> Result<Self> {
        Self::parse(collection.import_profile()?)
    }

    fn parse(ImportProfile { text, secret }: ImportProfile) -> Result<Self> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let profile = serde_json::from_str(&text).map_err(|error| {
            Error::new(
                Code::Unsupported,
                format!("this version cannot read the import profile of the collection: {error}"),
            )
        })?;
        Ok(StoredProfile { profile, secret, stored_text: text })
    }

    /// Stores the result of `change`. If another import was faster, `change` is applied to its profile, and its secret is used.
    pub fn update(&mut self, collection: &Collection, change: impl Fn(&mut Profile)) -> Result<()> {
        for _ in 0..ATTEMPTS_MAX {
            let mut profile = self.profile.clone();
            change(&mut profile);
            if profile == self.profile {
                return Ok(());
            }
            let next = ImportProfile {
                text: serde_json::json!(profile).to_string(),
                secret: self.secret.clone(),
            };
            let stored = collection.swap_import_profile(self.stored_text.clone(), next.clone())?;
            let is_stored = stored == next;
            *self = Self::parse(stored)?;
            if is_stored {
                return Ok(());
            }
        }
        Err(Error::new(
            Code::Conflict,
            "too many imports write to the collection at once; repeat this one",
        ))
    }
}
