//! The calls with which the crate `blockdb-transfer` remembers and continues imports. They can change in any
//! version. The *import profile* of a collection is a JSON text that says how its files are imported.

use super::Collection;
use crate::api::operation::erased::ListErased;
use crate::api::operation::imports::{GetImportProfile, SwapImportProfile};
use crate::api::position::LogBound;
use crate::collection::descriptor::ImportProfile;
use crate::error::Result;

#[doc(hidden)]
impl Collection {
    /// Returns the profile that earlier imports have stored.
    pub fn import_profile(&self) -> Result<ImportProfile> {
        self.perform(&GetImportProfile { collection: self.name().to_owned() })
    }

    /// Stores `next` if the profile still has the text `expected`. Returns the profile afterwards.
    pub fn swap_import_profile(
        &self,
        expected: String,
        next: ImportProfile,
    ) -> Result<ImportProfile> {
        self.perform(&SwapImportProfile { collection: self.name().to_owned(), expected, next })
    }

    /// The keys of the records that were erased after a position in the log, unless they are personal.
    pub fn erased_keys(&self, after: LogBound) -> impl Iterator<Item = Result<String>> + use<> {
        let request = ListErased { by_key: true, ..ListErased::default() };
        let erasures = self.list_erased(after, LogBound::Open, request);
        erasures.filter_map(|erasure| erasure.map(|it| it.key).transpose())
    }
}
