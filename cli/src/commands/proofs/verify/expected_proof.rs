//! `verify --expect`, which takes every file that `check` takes.

use std::path::Path;

use blockdb::proof::VerifierKeys;
use blockdb::proof::answer::is_answer;
use blockdb::{Result, VerifyOptions};

#[cfg(feature = "server")]
use crate::commands::proofs::check::to_command_failure;
use crate::commands::proofs::receipt;
use crate::exit::CommandResult;
use crate::input::{self, ProofInput};

/// Adds the file at `path` to `options`. A file of many records is checked with `keys` here. A log that contains its checkpoints then
/// contains all its records.
#[cfg_attr(not(feature = "server"), allow(unused_variables))]
pub fn add_to_options(
    path: Option<&Path>,
    keys: impl FnOnce() -> Result<VerifierKeys>,
    options: &mut VerifyOptions,
) -> CommandResult {
    let Some(path) = path else { return Ok(()) };
    match input::open_proof(path)? {
        // An *answer* is a completeness proof. The log must contain the proof in `expect`.
        ProofInput::Buffered(bytes) if is_answer(&bytes) => options.expect = Some(bytes),
        #[cfg(feature = "server")]
        ProofInput::Buffered(bytes) if blockdb_evidence::is_html(&bytes) => {
            let expected =
                blockdb_evidence::expected_history(&bytes, &keys()?).map_err(to_command_failure)?;
            match expected.answer {
                Some(answer) => options.expect = Some(answer),
                None => {
                    options.against.get_or_insert_default().push_str(&expected.signed_checkpoints)
                }
            }
        }
        ProofInput::Buffered(bytes) => {
            receipt::parse(&bytes, path)?;
            options.expect = Some(bytes);
        }
        #[cfg(feature = "server")]
        ProofInput::PeriodFile(source) => {
            let keys = keys()?.without_requirements().into_owned();
            let reader = blockdb::proof::Reader::new(&keys);
            let checked = blockdb_evidence::PeriodReader::open(source, &keys)
                .and_then(|file| file.assess(&reader, Default::default()))
                .map_err(to_command_failure)?;
            options.against.get_or_insert_default().push_str(&checked.note);
        }
        #[cfg(not(feature = "server"))]
        ProofInput::PeriodFile(_) => {
            return Err(crate::commands::proofs::check::periods_unsupported_error().into());
        }
    }
    Ok(())
}
