//! `certs`: creates a private certificate authority and certificates signed by it.

use std::path::{Path, PathBuf};

use blockdb::unstable::system::{FileReadPermission, Host};
use blockdb::{Error, Result, Timestamp};
use blockdb_command::server_folder::refuse_root_for_foreign_folder;
use blockdb_server::authority::{
    CA_VALIDITY_DAYS, CERTIFICATE_VALIDITY_DAYS, CertificateAndKey, CertificateAuthority,
    CertificateSubject, with_localhost_names,
};
use blockdb_server::setup::ServerFolder;
use clap::Args;

use crate::args::{Cli, shell_quote};
use crate::exit::CommandResult;
use crate::files;
use crate::output::{Output, print_note};

const CA_FILES: [&str; 2] = ["ca.crt", "ca.key"];

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb certs ./certs --host db.example.com --host 10.0.0.5
  blockdb --db ./data serve --certs ./certs --auth --listen 0.0.0.0:7420

It writes these PEM files, and for each certificate its private key:
  ca.crt      CA certificate: clients need it (BLOCKDB_CA=./certs/ca.crt)
  ca.key      CA key, which signs further certificates: store it elsewhere
  server.crt  for connections from clients to the given hosts
  node.crt    for connections between the nodes of a cluster
  client.crt  for clients, if the server requires client certificates

For each further machine of a cluster, use the same CA:
  blockdb certs ./second --authority ./certs --host db2.example.com

To replace certificates before they expire, for the same hosts:
  blockdb certs ./certs --renew

A running server loads new certificates within a few seconds.")]
pub struct CertsCommand {
    /// Folder for the files, or the folder of a server from `init`
    #[arg(value_name = "FOLDER")]
    folder: PathBuf,

    /// Host name or IP address of the server; can be repeated. localhost is always included. With --renew, the default is
    /// the names of the existing certificate
    #[arg(long, value_name = "NAME")]
    host: Vec<String>,

    /// Folder with the files ca.crt and ca.key of an existing CA to sign with
    #[arg(long, value_name = "FOLDER")]
    authority: Option<PathBuf>,

    /// Validity of the certificates in days
    #[arg(long, value_name = "N", default_value_t = CERTIFICATE_VALIDITY_DAYS)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(CA_VALIDITY_DAYS)))]
    days: u32,

    /// Replace existing certificates; the CA is kept
    #[arg(long)]
    renew: bool,
}

/// Loads the CA in `folder`. Returns it with the content of its files.
fn load_authority(
    folder: &Path,
    now: Timestamp,
) -> Result<(CertificateAuthority, CertificateAndKey)> {
    let [certificate, key] = CA_FILES.map(|name| folder.join(name));
    if !key.try_exists().map_err(|error| Error::storage("read", &key, error))? {
        return Err(Error::invalid(format!(
            "the CA key {} is missing; name its folder with --authority (`init` stores it in `recovery`)",
            key.display()
        )));
    }
    let identity = CertificateAndKey {
        certificate: files::read_text(&certificate)?,
        key: files::read_text(&key)?,
    };
    Ok((CertificateAuthority::load(&certificate.display().to_string(), &identity, now)?, identity))
}

/// Writes the files `name.key` and `name.crt`.
fn write_identity(folder: &Path, name: &str, identity: &CertificateAndKey) -> Result<()> {
    let path = |extension: &str| folder.join(format!("{name}.{extension}"));
    files::replace(&path("key"), identity.key.as_bytes(), FileReadPermission::Owner)?;
    files::replace(&path("crt"), identity.certificate.as_bytes(), FileReadPermission::All)
}

impl CertsCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let folder = self.certificate_folder()?;
        let server_folder = ServerFolder::from_child_path(&folder, "certs");
        server_folder.iter().try_for_each(refuse_root_for_foreign_folder)?;
        let had_certificates = folder.join("server.crt").exists();
        self.write_certificates(&folder)?;
        if self.renew && !had_certificates {
            print_note(
                cli.output,
                "warning: nothing was renewed, because this folder had no certificates; it has new ones now",
            );
        }

        let path_text = folder.display();
        output.write_line(&format!("{path_text}/{}", CA_FILES[0]))?;
        let next_step = match &server_folder {
            _ if had_certificates => {
                "a running server loads the new certificates within a few seconds".to_owned()
            }
            Some(server_folder) => format!(
                "start the server with `blockdb serve {}`",
                shell_quote(&server_folder.root().to_string_lossy())
            ),
            None => {
                format!(
                    "start the server with `blockdb --db FOLDER serve --certs {path_text} --auth`"
                )
            }
        };
        print_note(cli.output, &format!("clients need this file (BLOCKDB_CA); {next_step}"));
        Ok(())
    }

    /// The named folder. If it belongs to a server and has no certificates itself, the one in the settings of that server.
    fn certificate_folder(&self) -> Result<PathBuf> {
        if let Some(server) = ServerFolder::detect(&self.folder)
            && !self.folder.join(CA_FILES[0]).exists()
        {
            // A folder of this command has a node's certificate. The one for clients may be the operator's own.
            let tls = server.settings()?.tls;
            for (path, name) in
                [(tls.certificate, "server.crt"), (tls.node_certificate, "node.crt")]
            {
                let path = Path::new(&path);
                let is_own = path.is_absolute() && path.ends_with(name);
                let is_own =
                    is_own && (name == "node.crt" || path.with_file_name("node.crt").exists());
                if let Some(folder) = path.parent().filter(|_| is_own) {
                    return Ok(folder.to_owned());
                }
            }
        }
        Ok(self.folder.clone())
    }

    /// Creates the certificates in `folder`. No file is written before all of them are signed and verified.
    fn write_certificates(&self, folder: &Path) -> Result<()> {
        let kinds = ["server", "node", "client"];
        let mut paths = kinds.iter().map(|kind| folder.join(format!("{kind}.crt")));
        if let Some(path) = paths.find(|path| path.exists() && !self.renew) {
            return Err(Error::invalid(format!(
                "{} already exists; replace it with --renew, or choose another folder",
                path.display()
            )));
        }
        let hosts = self.hosts(folder)?;

        // Clients trust the CA that the folder has, so only that one may sign.
        let now = Timestamp::from_micros(Host::real().clock.wall_us());
        let is_new_authority =
            self.authority.is_none() && !CA_FILES.iter().any(|name| folder.join(name).exists());
        let (authority, authority_files) = match is_new_authority {
            true => CertificateAuthority::generate(now)?,
            false => load_authority(self.authority.as_deref().unwrap_or(folder), now)?,
        };
        let ca_path = folder.join(CA_FILES[0]);
        let path_text = ca_path.display().to_string();
        if ca_path.exists() && !authority.is_trusted_by(&path_text, &files::read_text(&ca_path)?)? {
            return Err(Error::invalid(format!(
                "--authority names another CA than {path_text}, so clients would refuse the new certificates; name the folder \
                 of that CA. To change the CA, first append its certificate to this file and to the clients' copies"
            )));
        }

        let subjects = [
            CertificateSubject::Server(&hosts),
            CertificateSubject::Node,
            CertificateSubject::Client,
        ];
        let identities =
            subjects.into_iter().map(|subject| authority.sign(subject, now, self.days));
        let identities = identities.collect::<Result<Vec<_>>>()?;

        files::create_folder(folder)?;
        if is_new_authority {
            write_identity(folder, "ca", &authority_files)?;
        } else if !ca_path.exists() {
            files::replace(
                &ca_path,
                authority_files.certificate.as_bytes(),
                FileReadPermission::All,
            )?;
        }
        kinds
            .iter()
            .zip(&identities)
            .try_for_each(|(kind, identity)| write_identity(folder, kind, identity))
    }

    /// The names of the server's certificate. Without `--host`, a renewed certificate keeps the names of the earlier one.
    fn hosts(&self, folder: &Path) -> Result<Vec<String>> {
        let old_certificate = folder.join("server.crt");
        let hosts = match self.host.is_empty() && old_certificate.exists() {
            true => {
                let path = old_certificate.display().to_string();
                blockdb_server::subject_alt_names(
                    &path,
                    files::read_text(&old_certificate)?.as_bytes(),
                )?
            }
            false => self.host.clone(),
        };
        Ok(with_localhost_names(&hosts))
    }
}
