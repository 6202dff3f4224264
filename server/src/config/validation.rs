//! Checks the configuration as a whole, before a server starts or reloads with it.

use blockdb::unstable::access::CollectionPattern;
use blockdb::{Durability, Error, Result};
use toml::Value;

use super::{Config, SETTINGS, TlsSettings, hosts, protection, proxies};
use crate::add_ons::AddOns;
use crate::jobs::{backups, cosigning, publishing, timestamping};

impl Config {
    /// Describes settings that do not act as written. The server runs with them, as earlier versions did.
    pub fn warnings(&self) -> Vec<String> {
        let configured_bytes = self.limits.body_bytes_max;
        let effective_bytes = self.limits.effective_body_bytes_max();
        let warning = || {
            format!(
                "limits.body_bytes_max is {configured_bytes}, but a body has at most {effective_bytes} bytes"
            )
        };
        (u64::from(configured_bytes) > effective_bytes).then(warning).into_iter().collect()
    }

    /// Refuses settings with which no server can run. The error names the setting.
    pub fn validate(&self) -> Result<()> {
        // Check that numbers are positive, unless 0 has a meaning.
        for setting in SETTINGS {
            let is_allowed = match self.setting_value(setting) {
                // 0 means no limit.
                _ if matches!(
                    setting.name,
                    "retain_days" | "verified_days_max" | "replace_after_s" | "local_mb"
                ) =>
                {
                    true
                }
                // 0 means that no such states are kept.
                _ if setting.section == "backup" => true,
                Value::Integer(number) => number > 0,
                Value::Float(number) => number > 0.0,
                _ => true,
            };
            if !is_allowed {
                let section = setting.section;
                let name = setting.name;
                return Err(Error::invalid(format!("{section}.{name} must be more than 0")));
            }
        }
        // Let each part of the server check its own settings.
        Durability::parse(&self.server.durability)
            .map_err(|error| Error::invalid(format!("server.durability: {}", error.detail())))?;
        self.log.filter()?;
        hosts::check(&self.server.hosts)?;
        hosts::check_origins(&self.server.origins)?;
        proxies::check(&self.server.proxies)?;
        cosigning::settings::parse_witness_settings(&self.witness)?;
        publishing::open_object_store(&self.publish)?;
        backups::check(&self.backup)?;
        if let Some(archive) = self.archive.to_engine_settings() {
            blockdb_storage::check_archive_with(&archive, &self.archive.place_options())?;
        }
        timestamping::check(&self.timestamp)?;
        AddOns::of_program().check_settings(self)?;
        protection::check_no_conflicting_give_up(self)?;
        // Check the settings that depend on each other.
        let TlsSettings { certificate, key, authority, node_certificate, node_key, .. } = &self.tls;
        let needs_authority = self.tls.client_certificates || !node_certificate.is_empty();
        for (is_invalid, detail) in [
            (
                self.cluster.election_ms < self.cluster.heartbeat_ms.saturating_mul(5),
                "cluster.election_ms must be at least five times cluster.heartbeat_ms",
            ),
            (
                certificate.is_empty() != key.is_empty(),
                "tls.certificate and tls.key must be set together",
            ),
            (
                node_certificate.is_empty() != node_key.is_empty(),
                "tls.node_certificate and tls.node_key must be set together",
            ),
            (
                needs_authority && authority.is_empty(),
                "tls.authority is missing: it signs the certificates of clients and nodes",
            ),
            (
                !self.encryption.master_key.is_empty()
                    && !self.encryption.master_key_command.is_empty(),
                "set either encryption.master_key or encryption.master_key_command, not both",
            ),
        ] {
            if is_invalid {
                return Err(Error::invalid(detail));
            }
        }
        // Check the audited patterns and the address.
        for pattern in &self.auth.audited_reads {
            CollectionPattern::parse(pattern).map_err(|error| {
                Error::invalid(format!("auth.audited_reads: {}", error.detail()))
            })?;
        }
        self.listen_address().map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_age_limit_of_verification_can_be_0_but_the_health_interval_cannot() {
        let mut config = Config::default();
        config.health.verified_days_max = 0;
        config.validate().unwrap();
        config.health.interval_ms = 0;
        assert!(config.validate().is_err());
    }
}
