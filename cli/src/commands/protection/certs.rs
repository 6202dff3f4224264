//! `certs`: creates a private certificate authority and certificates signed by it.

use std::path::{Path, PathBuf};

use blockdb::hosting::system::{Host, Readers};
use blockdb::{Error, Result, Timestamp};
use blockdb_server::authority::{
    AUTHORITY_DAYS, Authority, CERTIFICATE_DAYS, Holder, Identity, with_local_names,
};
use clap::Args;

use crate::args::Cli;
use crate::exit::Outcome;
use crate::files;
use crate::output::{Output, note};

const AUTHORITY: [&str; 2] = ["ca.crt", "ca.key"];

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
pub struct Certs {
    /// Folder for the files
    #[arg(value_name = "FOLDER")]
    folder: PathBuf,

    /// Host name or IP address of the server; can be repeated. localhost is always included. With --renew, the default is
    /// the names of the existing certificate
    #[arg(long, value_name = "NAME")]
    host: Vec<String>,

    /// Folder with an existing CA to sign with
    #[arg(long, value_name = "FOLDER")]
    authority: Option<PathBuf>,

    /// Validity of the certificates in days
    #[arg(long, value_name = "N", default_value_t = CERTIFICATE_DAYS)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(AUTHORITY_DAYS)))]
    days: u32,

    /// Replace existing certificates; the CA is kept
    #[arg(long)]
    renew: bool,
}

/// Loads the CA from `folder`. If there is none and `is_own` is true, creates it.
fn authority(folder: &Path, is_own: bool, now: Timestamp) -> Result<Authority> {
    let [certificate, key] = AUTHORITY.map(|name| folder.join(name));
    if key.exists() {
        return Authority::from_key(&files::read_text(&key)?);
    }
    if certificate.exists() || !is_own {
        return Err(Error::invalid(format!(
            "the CA key {} is missing; name its folder with --authority (`init` stores it in `recovery`)",
            key.display()
        )));
    }
    let (authority, identity) = Authority::generate(now)?;
    store(folder, "ca", &identity)?;
    Ok(authority)
}

/// Writes the files `name.key` and `name.crt`.
fn store(folder: &Path, name: &str, identity: &Identity) -> Result<()> {
    let path = |end: &str| folder.join(format!("{name}.{end}"));
    files::replace(&path("key"), identity.key.as_bytes(), Readers::Owner)?;
    files::replace(&path("crt"), identity.certificate.as_bytes(), Readers::All)
}

impl Certs {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> Outcome {
        files::create_folder(&self.folder)?;
        let kinds = ["server", "node", "client"];
        let mut paths = kinds.iter().map(|kind| self.folder.join(format!("{kind}.crt")));
        if let Some(path) = paths.find(|path| path.exists() && !self.renew) {
            return Err(Error::invalid(format!(
                "{} already exists; replace it with --renew, or choose another folder",
                path.display()
            ))
            .into());
        }
        let (place, is_own) = match &self.authority {
            Some(other) => (other, false),
            None => (&self.folder, true),
        };
        let hosts = self.hosts()?;
        let now = Timestamp::from_micros(Host::real().clock.wall_us());
        let authority = authority(place, is_own, now)?;
        if !is_own {
            let certificate = files::read_text(&place.join(AUTHORITY[0]))?;
            files::replace(&self.folder.join(AUTHORITY[0]), certificate.as_bytes(), Readers::All)?;
        }
        let holders = [Holder::Server(&hosts), Holder::Node, Holder::Client];
        for (kind, holder) in kinds.into_iter().zip(holders) {
            store(&self.folder, kind, &authority.sign(holder, now, self.days)?)?;
        }
        let shown = self.folder.display();
        output.line(&format!("{shown}/{}", AUTHORITY[0]))?;
        note(
            cli.output,
            &format!(
                "clients need this file (BLOCKDB_CA); start the server with `blockdb --db FOLDER serve --certs {shown} \
                 --auth`"
            ),
        );
        Ok(())
    }

    /// The names of the server's certificate. Without `--host`, a renewed certificate keeps the names of the earlier one.
    fn hosts(&self) -> Result<Vec<String>> {
        let earlier = self.folder.join("server.crt");
        let hosts = match self.host.is_empty() && earlier.exists() {
            true => {
                let path = earlier.display().to_string();
                blockdb_server::names_of(&path, files::read_text(&earlier)?.as_bytes())?
            }
            false => self.host.clone(),
        };
        Ok(with_local_names(&hosts))
    }
}
