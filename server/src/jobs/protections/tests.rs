//! The rules of the record, without a server.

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
    required.adopt(node, &declared).iter().map(|change| change.operation).collect()
}

fn publish_destination(required: &RequiredProtections) -> Option<&str> {
    required.get(Protection::Publishing)?.settings["place"].as_str()
}

fn compare(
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
    let files = [(1, publishing_to("/a")), (2, publishing_to("/b")), (3, Config::default())];
    for (node, config) in files.iter().chain(&files) {
        assert!(declare_on(&mut required, *node, config).is_empty());
        assert_eq!(publish_destination(&required), Some("/a"));
    }
    let verdict = compare(&required, site("/srv/2", true), &files[1].1);
    assert!(verdict.failures[&Protection::Publishing].contains("publish.place differs"));

    assert_eq!(declare_on(&mut required, 3, &publishing_to("/c")), ["change_protection"]);
    assert!(declare_on(&mut required, 1, &files[0].1).is_empty());
    assert!(declare_on(&mut required, 3, &Config::default()).is_empty());
    assert_eq!(publish_destination(&required), Some("/c"));
}

#[test]
fn an_edit_of_one_line_changes_only_this_line_and_reaches_all_nodes() {
    let mut required = RequiredProtections::default();
    let mut outdated = publishing_to("/a");
    let mut invited = Config::default();
    declare_on(&mut required, 1, &outdated);
    declare_on(&mut required, 2, &invited);
    declare_on(&mut required, 3, &invited);
    let newest = publishing_to("/b");
    declare_on(&mut required, 3, &newest);

    outdated.publish.timeout_ms = 7;
    invited.publish.interval_ms = 9;
    assert_eq!(declare_on(&mut required, 1, &outdated), ["change_protection"]);
    assert_eq!(declare_on(&mut required, 2, &invited), ["change_protection"]);
    assert_eq!(publish_destination(&required), Some("/b"));
    let on_third = |required: &RequiredProtections| {
        let inherited = compare(required, site("/srv/3", true), &newest).inherited;
        let publish = effective_config(&newest, &inherited).unwrap().publish;
        [publish.timeout_ms, publish.interval_ms]
    };
    assert_eq!(on_third(&required), [7, 9]);
    declare_on(&mut required, 2, &Config::default());
    assert_eq!(on_third(&required), [7, newest.publish.interval_ms]);
}

#[test]
fn a_protection_that_was_given_up_returns_only_by_an_edit() {
    let mut required = RequiredProtections::default();
    let mut giving_up = Config::default();
    giving_up.server.give_up = vec![Protection::Publishing];
    declare_on(&mut required, 1, &publishing_to("/a"));
    assert_eq!(declare_on(&mut required, 2, &giving_up), ["give_up_protection"]);
    declare_on(&mut required, 1, &publishing_to("/a"));
    assert_eq!(publish_destination(&required), None);

    declare_on(&mut required, 1, &publishing_to("/b"));
    assert!(declare_on(&mut required, 2, &giving_up).is_empty());
    assert_eq!(publish_destination(&required), Some("/b"));
    giving_up.publish.place = "/b".to_owned();
    assert!(giving_up.check().unwrap_err().detail().contains("delete one of them"));
}

#[test]
#[cfg(unix)]
fn a_node_inherits_settings_but_a_copied_or_restored_database_does_not() {
    let mut required = RequiredProtections::default();
    declare_on(&mut required, 1, &publishing_to("/srv/1/checkpoints"));
    let local_config = Config::default();
    let node = compare(&required, site("/srv/2", true), &local_config);
    assert_eq!(
        effective_config(&local_config, &node.inherited).unwrap().publish.place,
        "/srv/2/checkpoints"
    );
    assert!(node.failures.is_empty());

    for other in [site("/srv/copy", false), DeploymentSite { lineage: 2, ..site("/srv/1", true) }] {
        let ProtectionVerdict { inherited, failures } = compare(&required, other, &local_config);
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
    let node = compare(&required, site("/srv/2", true), &Config::default());
    assert!(node.inherited.is_empty());
    assert!(node.failures[&Protection::Publishing].contains("mount or create it"));
}

#[test]
fn an_address_with_a_secret_is_required_but_not_recorded() {
    for url in ["https://me:hunter2@tsa.example.com", "https://tsa.example.com/?key=hunter2"] {
        let mut config = Config::default();
        config.timestamp.url = url.to_owned();
        let mut required = RequiredProtections::default();
        declare_on(&mut required, 1, &config);
        let record = Document::from_serialize(&required).unwrap();
        assert!(!record.to_json().contains("hunter2"));
        assert_eq!(parse(Some(&record)).unwrap(), required);
        assert!(compare(&required, site("/srv/1", true), &config).failures.is_empty());
        assert_eq!(compare(&required, site("/srv/2", true), &Config::default()).failures.len(), 1);
    }
}
