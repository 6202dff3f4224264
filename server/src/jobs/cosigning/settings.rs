//! Reads the settings of witnesses: their addresses with keys, and the policy.

use blockdb::{Error, Result};
use blockdb_audit::cosigning::{Address, addresses, parse_policy};

use crate::config::WitnessSettings;

/// Reads the settings. Returns the witnesses, and how many of them must sign.
pub fn read(settings: &WitnessSettings) -> Result<(Vec<Address>, usize)> {
    let all = addresses(&settings.witnesses)
        .map_err(|error| Error::invalid(format!("witness.witnesses: {}", error.detail())))?;
    let needed = parse_policy(&settings.policy, all.len())
        .map_err(|error| Error::invalid(format!("witness.policy: {}", error.detail())))?;
    Ok((all, needed))
}
