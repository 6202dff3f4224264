//! Reads the settings of witnesses: their addresses with keys, and the policy.

use blockdb::{Error, Result};
use blockdb_audit::cosigning::{WitnessAddress, parse_addresses, parse_policy};

use crate::config::WitnessSettings;

/// Reads the settings. Returns the witnesses, and how many of them must sign.
pub fn parse_witness_settings(settings: &WitnessSettings) -> Result<(Vec<WitnessAddress>, usize)> {
    let witnesses = parse_addresses(&settings.witnesses)
        .map_err(|error| Error::invalid(format!("witness.witnesses: {}", error.detail())))?;
    let quorum = parse_policy(&settings.policy, witnesses.len())
        .map_err(|error| Error::invalid(format!("witness.policy: {}", error.detail())))?;
    Ok((witnesses, quorum))
}
