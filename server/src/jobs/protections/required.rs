//! The record of the protections that a database requires, and the rules by which the settings of its servers
//! change it. A protection is a safeguard such as tokens, encryption, witnesses or backups.
//!
//! A setting changes the record when an operator adds or edits it. A missing setting changes nothing, and neither does
//! one that a node has had all along. So nodes with different files do not overwrite each other.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};
use toml::Value;

use crate::config::Config;
use crate::config::protection::{Protection, ProtectionValues};
use crate::jobs::backups::recovery_key::PublicRecoveryKey;

/// The copy of the database that a server runs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DeploymentSite {
    /// The folder of the server, if it is one like that of `init`.
    pub folder: Option<String>,
    /// A restore changes this number.
    pub lineage: u64,
    /// Whether the server is a node of a cluster.
    pub is_cluster: bool,
}

/// The protections in the settings of one server. They have their names as text, because a later version can have
/// more.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ProtectionDeclaration {
    /// The copy of the database that the server runs.
    pub site: DeploymentSite,
    /// The protections that are turned on, with their settings.
    #[serde(rename = "wanted")]
    pub enabled: BTreeMap<String, ProtectionValues>,
    /// The tables that do not turn their protection on, such as one with only a schedule.
    pub adjusted: BTreeMap<String, ProtectionValues>,
    /// The protections that the operator has waived with `server.give_up`.
    pub given_up: BTreeSet<String>,
    /// The recovery key in the folder of the server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery_key: Option<PublicRecoveryKey>,
}

/// One required protection.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Requirement {
    /// Empty if it has none.
    pub settings: ProtectionValues,
    /// Where they are from.
    pub site: DeploymentSite,
}

/// The record in the system collection.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RequiredProtections {
    pub protections: BTreeMap<String, Requirement>,
    /// The newest recovery key that a node has declared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery_key: Option<PublicRecoveryKey>,
    /// The last declaration of each node, by its number. A single server has 0.
    nodes: BTreeMap<String, ProtectionDeclaration>,
}

/// A required protection that has changed or ended.
#[derive(Debug, PartialEq)]
pub struct ProtectionChange {
    /// The operation in the audit log.
    pub operation: &'static str,
    pub protection: String,
    pub detail: String,
}

impl ProtectionDeclaration {
    /// The declaration of a server with the settings `config`.
    pub fn new(site: DeploymentSite, config: &Config, is_encrypted: bool) -> ProtectionDeclaration {
        let mut declaration = ProtectionDeclaration { site, ..ProtectionDeclaration::default() };
        for protection in Protection::ALL {
            let name = protection.as_str().to_owned();
            let values = match (protection, protection.section()) {
                (_, Some(config_section)) => config_section.values_if_enabled(config),
                (Protection::Tokens, None) => config.auth.required.then(ProtectionValues::new),
                (_, None) => is_encrypted.then(ProtectionValues::new),
            };
            if config.server.give_up.contains(&protection) {
                declaration.given_up.insert(name);
            } else if let Some(values) = values {
                declaration.enabled.insert(name, values);
            } else if let Some(values) =
                protection.section().map(|section| section.non_default_values(config))
                && !values.is_empty()
            {
                declaration.adjusted.insert(name, values);
            }
        }
        declaration
    }
}

impl Requirement {
    /// Whether the server at `site` may use the settings. A restored or copied database must not: it would show a
    /// second history to the witnesses, and write into the backup of its original.
    pub fn applies_to(&self, site: &DeploymentSite) -> bool {
        let is_same_cluster = self.site.is_cluster && site.is_cluster;
        let is_same_folder = site.folder.is_some() && self.site.folder == site.folder;
        self.site.lineage == site.lineage && (is_same_cluster || is_same_folder)
    }

    /// The settings for the server in `folder`. A path within the folder of one server means the same path within that
    /// of another.
    pub fn settings_for(&self, folder: Option<&str>) -> ProtectionValues {
        let mut settings = self.settings.clone();
        if let Some((from, to)) = self.site.folder.as_ref().zip(folder) {
            rebase_paths(&mut settings, Path::new(from), Path::new(to));
        }
        settings
    }
}

/// Replaces the folder `from` by `to` in all paths of `table`.
pub fn rebase_paths(table: &mut ProtectionValues, from: &Path, to: &Path) {
    for (_, value) in table.iter_mut() {
        match value {
            Value::Table(inner) => rebase_paths(inner, from, to),
            Value::String(text) => {
                if let Ok(relative) = Path::new(text).strip_prefix(from) {
                    *text = to.join(relative).to_string_lossy().into_owned();
                }
            }
            _ => {}
        }
    }
}

impl RequiredProtections {
    /// The requirement of `protection`, if there is one.
    pub fn get(&self, protection: Protection) -> Option<&Requirement> {
        self.protections.get(protection.as_str())
    }

    /// Applies what is new in the declaration of `node`. Returns the changes of protections that were required before.
    pub fn apply_declaration(
        &mut self,
        node: u64,
        declaration: &ProtectionDeclaration,
    ) -> Vec<ProtectionChange> {
        let ProtectionDeclaration { site, enabled: wanted, given_up, .. } = declaration;
        if self.nodes.is_empty() && wanted.is_empty() {
            return Vec::new();
        }
        // The key is long, so the record has it only once.
        let stored = ProtectionDeclaration { recovery_key: None, ..declaration.clone() };
        let previous_declaration = self.nodes.insert(node.to_string(), stored);
        let previous_declaration =
            previous_declaration.filter(|previous_declaration| previous_declaration.site == *site);
        let changed_by = match node {
            0 => "the settings of the server".to_owned(),
            _ => format!("the settings of node {node}"),
        };
        let mut changes = Vec::new();
        if let Some(key) = &declaration.recovery_key
            && declaration.recovery_key > self.recovery_key
        {
            self.recovery_key = Some(key.clone());
            changes.push(ProtectionChange {
                operation: "change_protection",
                protection: Protection::Backups.as_str().to_owned(),
                detail: format!("by {changed_by}, the recovery key is {}", key.id()),
            });
        }

        for name in given_up {
            let is_new = previous_declaration
                .as_ref()
                .is_none_or(|previous_declaration| !previous_declaration.given_up.contains(name));
            if is_new && self.protections.remove(name).is_some() {
                let detail = format!("by server.give_up in {changed_by}");
                changes.push(ProtectionChange {
                    operation: "give_up_protection",
                    protection: name.clone(),
                    detail,
                });
            }
        }

        for protection in Protection::ALL {
            let current = self.get(protection);
            let Some(settings) = settings_after_edit(
                protection,
                current,
                previous_declaration.as_ref(),
                declaration,
            ) else {
                continue;
            };
            let name = protection.as_str().to_owned();
            if current
                .is_some_and(|current| current.settings_for(site.folder.as_deref()) != settings)
            {
                let lines = settings.iter().map(|(name, value)| format!(", {name} = {value}"));
                let detail = format!("by {changed_by}{}", lines.collect::<String>());
                changes.push(ProtectionChange {
                    operation: "change_protection",
                    protection: name.clone(),
                    detail,
                });
            }
            self.protections.insert(name, Requirement { settings, site: site.clone() });
        }

        // A server that has become a node also passes on the settings that it has inherited.
        for requirement in
            self.protections.values_mut().filter(|candidate| candidate.applies_to(site))
        {
            requirement.site.is_cluster |= site.is_cluster;
        }
        changes
    }
}

/// The settings of a protection after the declaration of a node has changed from `before` to `after`. Returns `None` if
/// the `current` ones stay.
fn settings_after_edit(
    protection: Protection,
    current: Option<&Requirement>,
    before: Option<&ProtectionDeclaration>,
    after: &ProtectionDeclaration,
) -> Option<ProtectionValues> {
    let name = protection.as_str();
    let enabled = after.enabled.get(name);
    let cluster_requirement = current
        .filter(|it| it.site.is_cluster && after.site.is_cluster && it.applies_to(&after.site));
    let Some(before) = before else {
        // The file of a new node does not replace what its cluster has agreed on.
        return enabled.filter(|_| cluster_requirement.is_none()).cloned();
    };
    let was_enabled = before.enabled.get(name);
    let old = was_enabled.or(before.adjusted.get(name)).cloned().unwrap_or_default();
    let new = enabled.or(after.adjusted.get(name)).cloned().unwrap_or_default();
    let is_deleted = was_enabled.is_some() && enabled.is_none();
    if is_deleted || (was_enabled == enabled && old == new) {
        return None;
    }

    // An edit changes only its own lines, because the file of this node may lack the others.
    let Some(cluster_requirement) = cluster_requirement.filter(|it| !it.settings.is_empty()) else {
        return enabled.cloned();
    };
    let mut settings = cluster_requirement.settings_for(after.site.folder.as_deref());
    settings.retain(|name, _| new.contains_key(name) || !old.contains_key(name));
    settings.extend(new.into_iter().filter(|(name, value)| old.get(name) != Some(value)));
    Some(settings)
}
