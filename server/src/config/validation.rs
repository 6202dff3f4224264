//! Checks the configuration as a whole, before a server starts or reloads with it.

use blockdb::unstable::access::CollectionPattern;
use blockdb::{Durability, Error, Result};
use toml::Value;
use url::Url;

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
        self.check_no_secrets_in_urls()?;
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

    /// Refuses the parts of a URL that can contain a secret. Settings are printed, copied into invitations, and recorded
    /// where auditors read them.
    fn check_no_secrets_in_urls(&self) -> Result<()> {
        let may_have_secret = |word: &str| {
            Url::parse(word).is_ok_and(|url| {
                let has_user = !url.username().is_empty() || url.password().is_some();
                ["http", "https"].contains(&url.scheme()) && (has_user || url.query().is_some())
            })
        };
        for setting in SETTINGS {
            let value = self.setting_value(setting);
            let values = value.as_array().map_or(std::slice::from_ref(&value), Vec::as_slice);
            if values
                .iter()
                .filter_map(Value::as_str)
                .flat_map(str::split_whitespace)
                .any(may_have_secret)
            {
                let advice = match setting.section {
                    "forward" => "send these values as headers, with forward.headers",
                    _ => "remove this part, or let a proxy add it",
                };
                return Err(Error::invalid(format!(
                    "{}.{} has a URL with a user or a query, which can be secret, but settings are printed and copied; {advice}",
                    setting.section, setting.name
                )));
            }
        }
        Ok(())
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

    #[test]
    fn a_url_with_a_secret_is_refused_and_not_printed() {
        for url in ["https://logs.example/?token=s3cret", "https://app:s3cret@logs.example"] {
            let mut configs = [Config::default(), Config::default(), Config::default()];
            configs[0].forward.url = url.to_owned();
            configs[1].timestamp.url = url.to_owned();
            configs[2].log.traces = url.to_owned();
            for config in configs {
                let error = config.validate().unwrap_err().to_string();
                assert!(error.contains("can be secret") && !error.contains("s3cret"), "{error}");
            }
        }
    }
}
