//! `certs`: creates a private certificate authority and certificates signed by it.

use std::path::{Path, PathBuf};

use blockdb::cluster::peer::NODE_NAME;
use blockdb::disk::replace::Readers;
use blockdb::host::Host;
use blockdb::{Error, Result, Timestamp};
use clap::Args;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};

use crate::args::Cli;
use crate::exit::Outcome;
use crate::files;
use crate::output::{Output, note};

/// Validity of the CA certificate: ten years.
const AUTHORITY_DAYS: i64 = 3650;
const DAY_US: i64 = 24 * 3600 * 1_000_000;
const AUTHORITY: [&str; 2] = ["ca.crt", "ca.key"];
/// The names of the machine itself.
const LOCAL: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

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
    #[arg(long, value_name = "N", default_value_t = 825)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=AUTHORITY_DAYS))]
    days: u32,

    /// Replace existing certificates; the CA is kept
    #[arg(long)]
    renew: bool,
}

fn failed(error: rcgen::Error) -> Error {
    Error::invalid(format!("the certificate cannot be created: {error}"))
}

/// Certificate parameters valid from yesterday, because the clocks of other machines may be slow.
fn params(name: &str, hosts: Vec<String>, days: i64) -> Result<CertificateParams> {
    let mut params = CertificateParams::new(hosts).map_err(failed)?;
    params.distinguished_name.push(DnType::OrganizationName, "BlockDB");
    params.distinguished_name.push(DnType::CommonName, name);
    let now_us = Host::real().clock.wall_us();
    let day = |us: i64| {
        let text = Timestamp::from_micros(us).to_string();
        let part = |range: std::ops::Range<usize>| text[range].parse::<u16>().unwrap_or_default();
        date_time_ymd(part(0..4).into(), part(5..7) as u8, part(8..10) as u8)
    };
    params.not_before = day(now_us - DAY_US);
    params.not_after = day(now_us + days * DAY_US);
    Ok(params)
}

/// Parameters of the CA certificate. They are constant, so that the CA key alone is enough to sign again.
fn authority_params() -> Result<CertificateParams> {
    let mut params = params("BlockDB private authority", Vec::new(), AUTHORITY_DAYS)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

/// Loads the CA from `folder`. If there is none and `is_own` is true, creates it.
fn authority(folder: &Path, is_own: bool) -> Result<Issuer<'static, KeyPair>> {
    let [certificate, key] = AUTHORITY.map(|name| folder.join(name));
    if key.exists() {
        let text = files::read_text(&key)?;
        let key = KeyPair::from_pem(&text).map_err(failed)?;
        return Ok(Issuer::new(authority_params()?, key));
    }
    if certificate.exists() || !is_own {
        return Err(Error::invalid(format!(
            "the CA key {} is missing; restore it, or choose another folder to create a new CA",
            key.display()
        )));
    }
    let pair = KeyPair::generate().map_err(failed)?;
    let params = authority_params()?;
    let signed = params.self_signed(&pair).map_err(failed)?;
    files::replace(&key, pair.serialize_pem().as_bytes(), Readers::Owner)?;
    files::replace(&certificate, signed.pem().as_bytes(), Readers::All)?;
    Ok(Issuer::new(params, pair))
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
        let issuer = authority(place, is_own)?;
        if !is_own {
            let certificate = files::read_text(&place.join(AUTHORITY[0]))?;
            files::replace(&self.folder.join(AUTHORITY[0]), certificate.as_bytes(), Readers::All)?;
        }
        for kind in kinds {
            self.sign(kind, &hosts, &issuer)?;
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
        let mut hosts = match self.host.is_empty() && earlier.exists() {
            true => {
                let path = earlier.display().to_string();
                blockdb_server::names_of(&path, files::read_text(&earlier)?.as_bytes())?
            }
            false => self.host.clone(),
        };
        for name in LOCAL {
            if !hosts.iter().any(|host| host == name) {
                hosts.push(name.to_owned());
            }
        }
        Ok(hosts)
    }

    fn sign(&self, kind: &str, hosts: &[String], issuer: &Issuer<'static, KeyPair>) -> Result<()> {
        let hosts = match kind {
            "server" => hosts.to_vec(),
            "node" => vec![NODE_NAME.to_owned()],
            _ => vec!["client.blockdb".to_owned()],
        };
        let mut params = params(&format!("BlockDB {kind}"), hosts, self.days.into())?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = match kind {
            "server" => vec![ExtendedKeyUsagePurpose::ServerAuth],
            "node" => {
                vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]
            }
            _ => vec![ExtendedKeyUsagePurpose::ClientAuth],
        };
        params.use_authority_key_identifier_extension = true;
        let pair = KeyPair::generate().map_err(failed)?;
        let certificate = params.signed_by(&pair, issuer).map_err(failed)?;
        let path = |end: &str| self.folder.join(format!("{kind}.{end}"));
        files::replace(&path("key"), pair.serialize_pem().as_bytes(), Readers::Owner)?;
        files::replace(&path("crt"), certificate.pem().as_bytes(), Readers::All)
    }
}
