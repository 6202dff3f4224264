//! The rules of the record of required protections, without a server. A protection is a safeguard, such as
//! publishing checkpoints, that stays required once a node has declared it in its settings.

use std::path::Path;

use super::*;

fn site(folder: &str, is_cluster: bool) -> DeploymentSite {
    DeploymentSite { folder: Some(folder.to_owned()), lineage: 1, is_cluster }
}

fn publishing_to(destination: &str) -> Config {
    let mut config = Config::default();
    config.publish.place = destination.to_owned();
    config
}

/// Lets `node` declare `config`. Returns the operations for the audit log.
fn declare_on(required: &mut RequiredProtections, node: u64, config: &Config) -> Vec<&'static str> {
    let declared =
        ProtectionDeclaration::new(site(&format!("/srv/{node}"), node > 0), config, false);
    required.apply_declaration(node, &declared).iter().map(|change| change.operation).collect()
}

fn publish_destination(required: &RequiredProtections) -> Option<&str> {
    required.get(Protection::Publishing)?.settings["place"].as_str()
}

fn check_protections(
    required: &RequiredProtections,
    site: DeploymentSite,
    local_config: &Config,
) -> ProtectionVerdict {
    let declaration = &ProtectionDeclaration::new(site, local_config, false);
    ProtectionCheck {
        local_config,
        declaration,
        dir: Path::new("."),
        already_inherited: &InheritedSettings::new(),
    }
    .compare_with(required)
}

#[test]
fn a_server_without_protections_records_nothing() {
    let mut required = RequiredProtections::default();
    declare_on(&mut required, 0, &Config::default());
    assert_eq!(required, RequiredProtections::default());
}

#[test]
fn only_an_edit_changes_what_a_cluster_requires() {
    let mut required = RequiredProtections::default();
    let node_configs = [(1, publishing_to("/a")), (2, publishing_to("/b")), (3, Config::default())];
    for (node, config) in node_configs.iter().chain(&node_configs) {
        assert!(declare_on(&mut required, *node, config).is_empty());
        assert_eq!(publish_destination(&required), Some("/a"));
    }
    let verdict = check_protections(&required, site("/srv/2", true), &node_configs[1].1);
    assert!(verdict.failures[&Protection::Publishing].contains("publish.place differs"));

    assert_eq!(declare_on(&mut required, 3, &publishing_to("/c")), ["change_protection"]);
    assert!(declare_on(&mut required, 1, &node_configs[0].1).is_empty());
    assert!(declare_on(&mut required, 3, &Config::default()).is_empty());
    assert_eq!(publish_destination(&required), Some("/c"));
}

#[test]
fn an_edit_of_one_line_changes_only_this_line_and_reaches_all_nodes() {
    let mut required = RequiredProtections::default();
    let mut outdated_config = publishing_to("/a");
    let mut joined_node_config = Config::default();
    declare_on(&mut required, 1, &outdated_config);
    declare_on(&mut required, 2, &joined_node_config);
    declare_on(&mut required, 3, &joined_node_config);
    let newest_config = publishing_to("/b");
    declare_on(&mut required, 3, &newest_config);

    outdated_config.publish.timeout_ms = 7;
    joined_node_config.publish.interval_ms = 9;
    assert_eq!(declare_on(&mut required, 1, &outdated_config), ["change_protection"]);
    assert_eq!(declare_on(&mut required, 2, &joined_node_config), ["change_protection"]);
    assert_eq!(publish_destination(&required), Some("/b"));
    let effective_on_node_3 = |required: &RequiredProtections| {
        let inherited = check_protections(required, site("/srv/3", true), &newest_config).inherited;
        let publish = effective_config(&newest_config, &inherited).unwrap().publish;
        [publish.timeout_ms, publish.interval_ms]
    };
    assert_eq!(effective_on_node_3(&required), [7, 9]);
    declare_on(&mut required, 2, &Config::default());
    assert_eq!(effective_on_node_3(&required), [7, newest_config.publish.interval_ms]);
}

#[test]
fn a_protection_that_was_given_up_returns_only_by_an_edit() {
    let mut required = RequiredProtections::default();
    let mut waiving_config = Config::default();
    waiving_config.server.give_up = vec![Protection::Publishing];
    declare_on(&mut required, 1, &publishing_to("/a"));
    assert_eq!(declare_on(&mut required, 2, &waiving_config), ["give_up_protection"]);
    declare_on(&mut required, 1, &publishing_to("/a"));
    assert_eq!(publish_destination(&required), None);

    declare_on(&mut required, 1, &publishing_to("/b"));
    assert!(declare_on(&mut required, 2, &waiving_config).is_empty());
    assert_eq!(publish_destination(&required), Some("/b"));
    waiving_config.publish.place = "/b".to_owned();
    assert!(waiving_config.validate().unwrap_err().detail().contains("delete one of them"));
}

#[test]
#[cfg(unix)]
fn a_node_inherits_settings_but_a_copied_or_restored_database_does_not() {
    let mut required = RequiredProtections::default();
    declare_on(&mut required, 1, &publishing_to("/srv/1/checkpoints"));
    let local_config = Config::default();
    let verdict = check_protections(&required, site("/srv/2", true), &local_config);
    assert_eq!(
        effective_config(&local_config, &verdict.inherited).unwrap().publish.place,
        "/srv/2/checkpoints"
    );
    assert!(verdict.failures.is_empty());

    for other in [site("/srv/copy", false), DeploymentSite { lineage: 2, ..site("/srv/1", true) }] {
        let ProtectionVerdict { inherited, failures } =
            check_protections(&required, other, &local_config);
        assert!(inherited.is_empty());
        assert!(failures[&Protection::Publishing].contains("publish.place is missing"));
    }
}

#[test]
fn a_node_does_not_create_a_destination_that_it_has_not_mounted() {
    let folder = tempfile::tempdir().unwrap();
    let mut required = RequiredProtections::default();
    let destination = folder.path().join("share/checkpoints");
    declare_on(&mut required, 1, &publishing_to(destination.to_str().unwrap()));
    let verdict = check_protections(&required, site("/srv/2", true), &Config::default());
    assert!(verdict.inherited.is_empty());
    assert!(verdict.failures[&Protection::Publishing].contains("mount or create it"));
}
