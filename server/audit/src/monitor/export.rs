//! Exports an auditor's keys and verified history as one file, for a reader without the auditor's folder.

use blockdb::Result;
use blockdb::proof::LogName;

use super::root_history::RootHistory;
use super::{AuditorFolder, state_store};

/// Limit of the earlier log states (size and root) in an export. They take about 5 MB, so the file still fits into a
/// mail or a request.
const EXPORTED_STATES_MAX: u64 = 100_000;

/// The result of [`AuditorFolder::export`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct AuditorExport {
    /// The content of the file.
    pub text: String,
    /// The collections whose oldest states are omitted. The export accepts a proof of such a state only if the auditor
    /// has checked this proof before.
    pub truncated_collections: Vec<String>,
}

impl AuditorFolder {
    /// [`AuditorFolder::trusted_keys`] with the earlier states of the verified history and of the checked files, so
    /// that proofs of these states stay valid with it.
    pub fn export(&self) -> Result<AuditorExport> {
        let mut keys = self.trusted_keys()?;
        self.add_saved_checkpoints(&mut keys)?;
        let mut exported =
            AuditorExport { text: keys.to_string(), truncated_collections: Vec::new() };
        let mut logs = Vec::new();
        for origin in state_store::read_state(&self.path)?.logs.into_keys() {
            logs.push((RootHistory::open(&self.path, &origin)?, origin));
        }

        // Each log gets an equal share, and the longer ones also get what the shorter ones do not need.
        logs.sort_by_key(|(roots, _)| roots.root_count());
        let mut remaining_states = EXPORTED_STATES_MAX;
        for (index, (roots, origin)) in logs.iter().enumerate() {
            let count = roots.root_count().min(remaining_states / (logs.len() - index) as u64);
            remaining_states -= count;
            exported
                .text
                .extend(roots.newest_states(origin, count)?.iter().map(|it| it.to_key_file_line()));
            if count < roots.root_count() {
                exported.truncated_collections.push(LogName::of(origin).collection().to_owned());
            }
        }
        Ok(exported)
    }
}
