//! Makes the folder of a server with TLS, tokens and encryption: `blockdb init`. `invite.rs` and
//! `invitation.rs` make those of further nodes, and `replacement.rs` rebuilds one around a restored database.
//! `restore_sources.rs` finds the keys and settings for a restore, and `drill.rs` judges them.
//!
//! | in the folder | content | for |
//! |---|---|---|
//! | `blockdb.toml`, `data`, `master.key`, `certs` | settings, the encrypted database, its key, TLS | the server |
//! | `recovery.pub` | the public half of the recovery key | the server |
//! | `backup`, `checkpoints` | the default destinations | the server |
//! | `tokens` | a writer and an operator | the team |
//! | `recovery` | the recovery key, the authority, the administrator's token, and the first keys and settings | another machine |
//! | `logs.txt` | the verifier keys | witnesses |
//! | `auditor` | the auditor's file, a token and the authority's certificate | the auditor |
//!
//! The settings are written last, so a server never starts from the folder of an interrupted run.

mod buckets;
mod drill;
mod files;
mod invitation;
mod invite;
mod new_folder;
mod outdated_folder;
mod recovery;
mod replacement;
mod restore_sources;
mod server_folder;

use std::path::{Path, PathBuf};

use blockdb::unstable::access::{AccessRequest, AccessResult, NewToken};
use blockdb::unstable::backups::BackupRequest;
use blockdb::unstable::system::{Host, RealVfs, list_if_exists};
use blockdb::{
    BackupReport, BackupRetention, Code, Db, Error, MasterKey, Options, Result, Timestamp,
};
use blockdb_storage::backup::ledger_folder;
use serde::Serialize;

pub use self::drill::DrillFindings;
pub use self::invitation::Invitation;
pub use self::invite::{InviteReport, invite};
use self::new_folder::NewFolder;
pub use self::recovery::{RecoveryFolder, replace_recovery_key};
pub use self::replacement::ServerReplacement;
pub use self::restore_sources::RestoreSources;
pub use self::server_folder::ServerFolder;
use crate::config::Config;
pub use crate::config::paths::DATA_FOLDER;
use crate::config::paths::{LOCAL_BACKUPS_WARNING, SETTINGS_FILE, is_on_same_device};
use crate::jobs::backups::destination::BackupDestination;
use crate::jobs::backups::recovery_needs::RecoveryNeeds;
use crate::jobs::backups::server_files::{SIGNING_KEYS_FOLDER, named_file};
use crate::jobs::protections::record_initial_protections;
use crate::transport::tls::authority::{
    CERTIFICATE_VALIDITY_DAYS, CertificateAuthority, CertificateSubject, check_hosts,
    with_localhost_names,
};

/// The name, the role and the file of each token.
const INITIAL_TOKENS: [(&str, &str, &str); 4] = [
    ("admin", "admin", "recovery/admin.token"),
    ("app", "writer", WRITER_TOKEN_FILE),
    ("operator", "operator", OPERATOR_TOKEN_FILE),
    ("auditor", "auditor", "auditor/auditor.token"),
];
/// Where a database stores its signing keys.
const KEYS_FOLDER: &str = "data/global_metadata/keys";
const OPERATOR_TOKEN_FILE: &str = "tokens/operator.token";
const WRITER_TOKEN_FILE: &str = "tokens/app.token";
const DEFAULT_PORT: u16 = 7420;

const SETTINGS_FILE_HEADER: &str = "\
# The settings that differ from the defaults. `blockdb serve FOLDER --print-config` describes all of them.
# You can append a table again: its values replace the earlier ones.
";

/// What the operator chooses for a new server.
#[derive(Clone, Debug, Default)]
pub struct InitOptions {
    /// The names and addresses under which other machines reach it. Without any, it serves only its own machine.
    pub hosts: Vec<String>,
    /// The folder or bucket for backups. By default a folder next to the database.
    pub backup_destination: Option<String>,
    /// The folder or bucket for checkpoints. By default a folder next to the database.
    pub publish_destination: Option<String>,
    /// The URL and the verifier key of each witness.
    pub witnesses: Vec<String>,
}

/// The new server.
#[derive(Debug, Serialize)]
pub struct InitReport {
    /// Its address for clients.
    pub url: String,
    /// The folder of its database.
    pub db: PathBuf,
    /// Its configuration file.
    pub config: PathBuf,
    /// One sentence for each protection that depends on the operator's own machine.
    pub local_risks: Vec<String>,
}

/// Fills `dir`, which must be empty or missing. After an error it is as before. `options` open the new database.
pub fn init(dir: &Path, init_options: &InitOptions, options: Options) -> Result<InitReport> {
    let root = files::absolute(dir)?;
    let config = build_config(&root, init_options)?;
    let host = Host::real();
    let folder = NewFolder::claim_empty_folder(&*host.vfs, &root)?;
    let now = Timestamp::from_micros(host.clock.wall_us());
    folder.fill_or_roll_back(|folder| {
        write_certificates(folder, init_options, now)?;
        write_database(folder, init_options, &config, options)?;
        for (name, custom_destination) in [
            ("backup", &init_options.backup_destination),
            ("checkpoints", &init_options.publish_destination),
        ] {
            custom_destination.as_ref().map_or_else(|| folder.create_folder(name), |_| Ok(()))?;
        }
        write_first_copies(folder, &config)?;
        folder.write(SETTINGS_FILE, &settings_text(&config))
    })?;
    let name = init_options.hosts.first().map_or("localhost", String::as_str);
    let name = if name.contains(':') { format!("[{name}]") } else { name.to_owned() };
    Ok(InitReport {
        url: format!("https://{name}:{DEFAULT_PORT}"),
        db: dir.join(DATA_FOLDER),
        config: dir.join(SETTINGS_FILE),
        local_risks: local_risks(dir, &config),
    })
}

/// Backs up `db`, which a command has opened, into the folder `dir`. This continues the backup of a stopped server too. If `db` is
/// that of a server, the backup gets its keys and settings.
pub fn back_up_by_hand(db: &Db, dir: &Path) -> Result<BackupReport> {
    let absolute_dir = files::absolute(dir)?;
    let has_pieces = dir.is_dir() && ledger_folder(dir)?.is_none();
    let report = match has_pieces {
        false => db.backup(dir)?,
        true => {
            let request = BackupRequest {
                retention: &BackupRetention::default(),
                skipped_groups: &[],
                keeps_state: true,
            };
            let destination =
                BackupDestination::open(&absolute_dir.to_string_lossy(), Default::default())?;
            if destination.backup_generation(db.database())?
                != Some(db.database().restore_generation())
            {
                let detail = format!(
                    "{destination} has the backups of another copy of this database, which may still run; name a new folder, or let a server \
                     take this one"
                );
                return Err(Error::new(Code::PreconditionFailed, detail));
            }
            destination.bucket()?.upload_direct_backup(db.database(), request)?
        }
    };
    RecoveryNeeds::record_in_folder(db.database(), &absolute_dir).map(|()| report)
}

/// Copies the signing keys and the settings into the recovery folder. The settings tell a restore how to reach the bucket.
/// The keys serve for a backup that has none, such as one that a program has made.
fn write_first_copies(folder: &NewFolder<'_>, config: &Config) -> Result<()> {
    let recovery = folder.path("recovery");
    for entry in list_if_exists(&RealVfs, &folder.path(KEYS_FOLDER))? {
        let copy = recovery.join(SIGNING_KEYS_FOLDER).join(&entry.name);
        files::copy("a key", &folder.path(KEYS_FOLDER).join(&entry.name), &copy)?;
    }
    for file in config.clone().named_files().into_iter().filter(|file| !file.path.is_empty()) {
        files::copy(file.setting, Path::new(file.path), &recovery.join(named_file(file.setting)))?;
    }
    files::write(&recovery.join(SETTINGS_FILE), &settings_text(config))
}

/// The checked settings. Their paths are absolute, so that the server can start in any directory.
fn build_config(root: &Path, init_options: &InitOptions) -> Result<Config> {
    let resolve_destination = |location: &str| match std::path::absolute(location) {
        _ if location.contains("://") => Ok(location.to_owned()),
        Ok(path) if !path.starts_with(root.join(DATA_FOLDER)) => files::path_to_setting(path),
        Ok(_) => Err(Error::invalid(format!("{location} is within the database; name another"))),
        Err(error) => Err(Error::invalid(format!("invalid folder {location:?}: {error}"))),
    };
    check_hosts(&init_options.hosts)?;
    let mut config = default_secure_config(root)?;
    if init_options.hosts.iter().any(|host| !with_localhost_names(&[]).contains(host)) {
        let has_ipv6 = init_options.hosts.iter().any(|host| host.contains(':'));
        config.server.listen =
            format!("{}:{DEFAULT_PORT}", if has_ipv6 { "[::]" } else { "0.0.0.0" });
    }
    config.witness.witnesses.clone_from(&init_options.witnesses);
    if let Some(location) = &init_options.publish_destination {
        // The settings `place` name a folder or a bucket.
        config.publish.place = resolve_destination(location)?;
    }
    if let Some(location) = &init_options.backup_destination {
        config.backup.place = resolve_destination(location)?;
    }
    if config.backup.place == config.publish.place {
        let destination = &config.backup.place;
        let detail =
            format!("backups and checkpoints would share {destination}; name two destinations");
        return Err(Error::invalid(detail));
    }
    config.validate()?;
    buckets::configure_and_probe(&mut config)?;
    Ok(config)
}

/// The settings of a server that has all its parts in `root`.
fn default_secure_config(root: &Path) -> Result<Config> {
    let mut config = Config::default();
    set_certificate_paths(&mut config, root)?;
    config.encryption.master_key = files::path_to_setting(root.join("master.key"))?;
    config.auth.required = true;
    config.publish.place = files::path_to_setting(root.join("checkpoints"))?;
    config.backup.place = files::path_to_setting(root.join("backup"))?;
    Ok(config)
}

fn set_certificate_paths(config: &mut Config, root: &Path) -> Result<()> {
    let path = |name: &str| files::path_to_setting(root.join("certs").join(name));
    config.tls.certificate = path("server.crt")?;
    config.tls.key = path("server.key")?;
    config.tls.authority = path("ca.crt")?;
    config.tls.node_certificate = path("node.crt")?;
    config.tls.node_key = path("node.key")?;
    Ok(())
}

/// The configuration file. It has no defaults, so that those of later versions apply.
fn settings_text(config: &Config) -> String {
    format!(
        "{SETTINGS_FILE_HEADER}\n{}",
        config.to_toml(Config::default().changed_settings(config))
    )
}

fn write_certificates(
    folder: &NewFolder<'_>,
    init_options: &InitOptions,
    now: Timestamp,
) -> Result<()> {
    let (authority, ca_identity) = CertificateAuthority::generate(now)?;
    let hosts = with_localhost_names(&init_options.hosts);
    // With the second certificate, the server can become the first node of a cluster.
    for (name, subject) in
        [("server", CertificateSubject::Server(&hosts)), ("node", CertificateSubject::Node)]
    {
        let identity = authority.sign(subject, now, CERTIFICATE_VALIDITY_DAYS)?;
        folder.write(&format!("certs/{name}.key"), &identity.key)?;
        folder.write(&format!("certs/{name}.crt"), &identity.certificate)?;
    }
    // A restore on a new machine takes the names of the server from this copy.
    folder
        .write("recovery/server.crt", &files::read("a copy", folder.path("certs/server.crt"))?)?;
    folder.write("recovery/ca.key", &ca_identity.key)?;
    let copies = ["certs/ca.crt", "recovery/ca.crt", "auditor/ca.crt"];
    copies.iter().try_for_each(|name| folder.write(name, &ca_identity.certificate))
}

/// Creates the encrypted database, and writes its keys and tokens.
fn write_database(
    folder: &NewFolder<'_>,
    init_options: &InitOptions,
    config: &Config,
    options: Options,
) -> Result<()> {
    let master_key = MasterKey::generate();
    for name in ["master.key", "recovery/master.key"] {
        folder.write(name, &format!("{}\n", *master_key))?;
    }
    folder.create_folder(DATA_FOLDER)?;
    let options = options.master_key(MasterKey::file(folder.path("master.key")));
    let db = options.create(true).open(folder.path(DATA_FOLDER))?;
    let write_result = write_tokens_and_keys(folder, init_options, &db)
        .and_then(|()| replace_recovery_key(folder.root(), &db, &folder.path("recovery")).map(drop))
        .and_then(|()| record_initial_protections(db.database(), folder.root(), config));
    // The database must be closed before a failure removes its files.
    write_result.and(db.close())
}

fn write_tokens_and_keys(
    folder: &NewFolder<'_>,
    init_options: &InitOptions,
    db: &Db,
) -> Result<()> {
    for (name, role, file) in INITIAL_TOKENS {
        let name = name.to_owned();
        let roles = vec![role.to_owned()];
        let request = AccessRequest::CreateToken(NewToken { name, roles, ..NewToken::default() });
        let AccessResult::Issued(issued) = db.manage_access(&request)? else {
            return Err(Error::new(Code::Internal, "the database has issued no token"));
        };
        folder.write(file, &format!("{}\n", issued.token))?;
    }
    // Checkpoints of the reserved collections would lock out auditors of a part of the database.
    let keys = format!("{}\n", db.verifier_key()?.trim_end());
    folder.write("logs.txt", &keys)?;
    folder.write("auditor/auditor.key", &auditor_key_file_text(&keys, init_options))
}

/// The file requires the witnesses, but lacks their keys: an operator could hand out the key of a witness of their
/// own. So every check refuses it until the auditor has appended the keys from their owners.
fn auditor_key_file_text(keys: &str, init_options: &InitOptions) -> String {
    match init_options.witnesses.len() {
        0 => keys.to_owned(),
        count => format!(
            "{keys}witnesses {count}\n# Append the keys of the witnesses. Get them from their owners, and not from the operator.\n"
        ),
    }
}

fn local_risks(dir: &Path, config: &Config) -> Vec<String> {
    let recovery = dir.join("recovery");
    let mut risks = vec![format!(
        "recovery: {} has the recovery key. Move it to another machine, because no backup can be restored without it",
        recovery.display()
    )];
    if is_on_same_device(&config.backup.place, dir) {
        risks.push(LOCAL_BACKUPS_WARNING.to_owned());
    }
    if is_on_same_device(&config.publish.place, dir) {
        let risk = "checkpoints: the administrator of this machine can replace their copies. Set publish.place to a bucket with object lock";
        risks.push(risk.to_owned());
    }
    if config.witness.witnesses.is_empty() {
        let risk = "history: there is no witness, so the administrator of this machine can sign a second history. Set witness.witnesses";
        risks.push(risk.to_owned());
    }
    let risk = "encryption: master.key is next to the data, so it protects backups, but not a stolen disk. Use encryption.master_key_command for that";
    risks.push(risk.to_owned());
    risks
}
