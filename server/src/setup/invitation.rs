//! The file from which a new machine makes the folder of its node. It has the secrets, the addresses, and the public
//! files that the settings name. The node takes the settings of witnesses, publishing and backups from the database.

use std::collections::BTreeMap;
use std::path::Path;

use blockdb::unstable::node::cluster_bootstrap;
use blockdb::unstable::system::RealVfs;
use blockdb::unstable::text::hex;
use blockdb::{Code, Error, Options, Result};
use serde::{Deserialize, Serialize};

use super::new_folder::NewFolder;
use super::{
    OPERATOR_TOKEN_FILE, RecoveryFolder, SETTINGS_FILE, ServerFolder, files, set_certificate_paths,
    settings_text,
};
use crate::add_ons::AddOns;
use crate::config::Config;
use crate::config::protection::Protection;
use crate::jobs::backups::server_files::{MASTER_KEY_FILE, named_file};
use crate::process::bootstrap::NodeAddresses;
use crate::transport::tls::authority::{CertificateSubject, with_localhost_names};

/// The end of the name of an invitation.
pub const EXTENSION: &str = "invitation";

const CA_CERTIFICATE_FILE: &str = "certs/ca.crt";
const JWT_KEY_FILE: &str = "certs/identity-provider.pem";
/// The only files that an invitation can create, besides those that its settings name.
const ALLOWED_FILES: [&str; 8] = [
    CA_CERTIFICATE_FILE,
    "certs/server.crt",
    "certs/server.key",
    "certs/node.crt",
    "certs/node.key",
    MASTER_KEY_FILE,
    JWT_KEY_FILE,
    OPERATOR_TOKEN_FILE,
];

const FILE_HEADER: &str = "# An invitation to a cluster of BlockDB, for `blockdb serve FOLDER --join FILE`. It has secret keys: delete it after use.\n";

/// All that a new node needs to join.
#[derive(Serialize, Deserialize)]
pub struct Invitation {
    /// The id of the cluster, as `cluster status` shows it.
    cluster: String,
    /// The addresses of the present nodes for other nodes.
    pub seeds: Vec<String>,
    /// Those of the new node.
    pub addresses: NodeAddresses,
    /// Its settings, without paths.
    settings: String,
    /// The content of its [`ALLOWED_FILES`].
    files: BTreeMap<String, String>,
}

impl Invitation {
    /// An invitation for `host` from the server in `folder`, which has the settings `config`.
    pub(super) fn new(
        folder: &ServerFolder,
        config: &Config,
        // The recovery folder has what is needed to rebuild the server and to admit nodes, such as the CA's key.
        recovery: &RecoveryFolder,
        host: &str,
        addresses: NodeAddresses,
        seeds: Vec<String>,
    ) -> Result<Invitation> {
        let mut contents = BTreeMap::new();
        let hosts = with_localhost_names(&[host.to_owned()]);
        for (name, subject) in
            [("server", CertificateSubject::Server(&hosts)), ("node", CertificateSubject::Node)]
        {
            let identity = recovery.issue_certificate(subject)?;
            contents.insert(format!("certs/{name}.crt"), identity.certificate);
            contents.insert(format!("certs/{name}.key"), identity.key);
        }
        if let Some(token) = folder.operator_token_file() {
            contents
                .insert(OPERATOR_TOKEN_FILE.to_owned(), files::read(OPERATOR_TOKEN_FILE, token)?);
        }

        // The new node gets the settings of this one, except for those of the database and those of this machine.
        // A protection is a measure that the database requires, such as backups. Some have a section in the settings.
        let sections = Protection::ALL.into_iter().filter_map(Protection::section);
        let mut node_config =
            sections.fold(config.clone(), |config, section| section.reset_to_defaults(&config));
        node_config.server.listen.clone_from(&addresses.client);
        node_config.server.give_up.clear();
        node_config.cluster.prefers_lead = false;
        node_config.cluster.region.clear();
        for (name, path) in [
            (CA_CERTIFICATE_FILE, &mut node_config.tls.authority),
            (MASTER_KEY_FILE, &mut node_config.encryption.master_key),
            (JWT_KEY_FILE, &mut node_config.auth.jwt_key),
        ] {
            if !path.is_empty() {
                contents.insert(name.to_owned(), files::read(name, std::mem::take(path))?);
            }
        }
        let mut own_config = config.clone();
        for (own, new) in own_config.named_files().into_iter().zip(node_config.named_files()) {
            if !own.is_secret && !own.path.is_empty() && own.setting != "auth.jwt_key" {
                contents.insert(named_file(own.setting), files::read(own.setting, &*own.path)?);
                new.path.clear();
            }
        }
        set_certificate_paths(&mut node_config, Path::new(""))?;
        Ok(Invitation {
            cluster: String::new(),
            seeds,
            addresses,
            settings: settings_text(&node_config),
            files: contents,
        })
    }

    /// Writes it to `path`, for the cluster of the node in `dir`.
    pub(super) fn write(mut self, path: &Path, options: &Options, dir: &Path) -> Result<()> {
        self.cluster = cluster_id_of(options, dir)?;
        let text = toml::to_string(&self).expect("texts have a form in TOML");
        files::write(path, &format!("{FILE_HEADER}{text}"))
    }

    /// Whether a value of `--join` names an invitation, and not the address of a node.
    pub fn is_invitation_path(value: &str) -> bool {
        let path = Path::new(value);
        path.extension().is_some_and(|extension| extension == EXTENSION) || path.is_file()
    }

    /// Reads the file at `path`.
    pub fn read(path: &Path) -> Result<Invitation> {
        let text = files::read("--join", path)
            .map_err(|error| error.note("a node that has joined needs no --join"))?;
        // The error of the parser can quote a secret.
        let parsed = toml::from_str::<Invitation>(&text).ok();
        let is_complete = |parsed: &Invitation| {
            // The first five files, the CA certificate and the node's certificates and keys, are mandatory.
            ALLOWED_FILES[..5].iter().all(|name| parsed.files.contains_key(*name))
        };
        parsed.filter(is_complete).ok_or_else(|| {
            Error::invalid(format!(
                "{} is not a complete file from `blockdb cluster invite`; copy it again",
                path.display()
            ))
        })
    }

    /// Refuses the node in `dir` if it belongs to another cluster. After a restore, such nodes would continue the
    /// abandoned history.
    pub fn check_same_cluster(&self, options: &Options, dir: &Path) -> Result<()> {
        if cluster_id_of(options, dir)? == self.cluster {
            return Ok(());
        }
        let detail = format!(
            "{} has a node of another cluster than that of the invitation; to join, move this folder away first. If the invitation \
             is the older one, leave out --join",
            dir.parent().unwrap_or(dir).display()
        );
        Err(Error::new(Code::PreconditionFailed, detail))
    }

    /// Makes the folder of the new node in `root`, which must be empty or missing. A folder with the same CA stays as
    /// it is, so that a node can repeat an interrupted join, or replace its lost data.
    pub fn unpack(&self, root: &Path) -> Result<()> {
        let root = &files::absolute(root)?;
        if root.join(SETTINGS_FILE).exists() {
            let trusted_ca_pem =
                files::read("tls.authority", ServerFolder::open(root)?.settings()?.tls.authority)?;
            if trusted_ca_pem.contains(self.files[CA_CERTIFICATE_FILE].trim()) {
                return Ok(());
            }
            let detail = format!(
                "{} belongs to another server; name a new folder, which needs no `init`",
                root.display()
            );
            return Err(Error::new(Code::PreconditionFailed, detail));
        }

        let mut config: Config = toml::from_str(&self.settings).map_err(|error| {
            Error::invalid(format!(
                "the settings in the invitation are invalid: {}",
                error.message()
            ))
        })?;
        AddOns::of_program().check_supported(&config)?;
        set_certificate_paths(&mut config, root)?;
        for (name, path) in [
            (MASTER_KEY_FILE, &mut config.encryption.master_key),
            (JWT_KEY_FILE, &mut config.auth.jwt_key),
        ] {
            if self.files.contains_key(name) {
                *path = files::path_to_setting(root.join(name))?;
            }
        }
        let mut names = Vec::from(ALLOWED_FILES.map(str::to_owned));
        for file in config.named_files() {
            let name = named_file(file.setting);
            if self.files.contains_key(&name) {
                *file.path = files::path_to_setting(root.join(&name))?;
                names.push(name);
            }
        }
        NewFolder::claim_empty_folder(&RealVfs, root)?.fill_or_roll_back(|folder| {
            for (name, text) in self.files.iter().filter(|(name, _)| names.contains(name)) {
                folder.write(name, text)?;
            }
            folder.write(SETTINGS_FILE, &settings_text(&config))
        })
    }
}

fn cluster_id_of(options: &Options, dir: &Path) -> Result<String> {
    let (identity, _) = cluster_bootstrap::identity_and_peer_client_addresses(options, dir)?;
    Ok(hex(&identity.display_id()))
}
