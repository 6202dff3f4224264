//! `health`: asks a server whether it is ready, for the health checks of containers and for scripts.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use blockdb::{Error, Result};
use blockdb_server::{Config, ConfigSources, check_ready};
use clap::Args;

use crate::open::check_is_folder_path;
use crate::options::GlobalOptions;
use crate::output::{OutputFormat, print_note};

/// Ask a server whether it is ready
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb --db https://db.example.com:7420 --ca ca.crt health
  blockdb --db ./shop health

Without a URL in --db or BLOCKDB_DB, the command asks the server of this machine. It finds the port
and the certificates as the server does: in the folder of init, in the environment, in --config and
in --certs.

It needs no token. Exit status: 0 the server is ready, 1 it is not, or it does not respond.")]
pub struct HealthCommand {
    /// Configuration file of the server
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    /// Folder with the certificates of the server
    #[arg(long, value_name = "FOLDER")]
    certs: Option<PathBuf>,
}

impl HealthCommand {
    /// Fails unless the server is ready.
    pub fn run(&self, global: &GlobalOptions) -> Result<String> {
        let mut options = global.connect_options()?;
        let url = match global.url() {
            Some(url) => url.to_owned(),
            None => {
                // Otherwise another server would be asked.
                check_is_folder_path(&global.db)?;
                let config = self.load_server_config(global)?;
                if !global.has_ca() && !config.tls.authority.is_empty() {
                    options = options.ca(&config.tls.authority);
                }
                let url = local_url(&config)?;
                // The server of this machine may have another folder.
                if !global.uses_default_db_path && !global.names_server_folder {
                    let folder = global.db.display();
                    print_note(
                        global.output,
                        &format!("asking {url}, because {folder} is not a URL"),
                    );
                }
                url
            }
        };
        if url.contains(',') {
            let program = &global.program_name;
            let detail = format!(
                "`health` needs the URL of one server: `{program} --db http://NODE health`"
            );
            return Err(Error::invalid(detail));
        }
        check_ready(&url, &options)?;
        Ok(match global.output {
            OutputFormat::Json => format!("{}\n", serde_json::json!({ "status": "ready" })),
            OutputFormat::Table => "ready\n".to_owned(),
        })
    }

    /// Reads the configuration of the server on this machine.
    fn load_server_config(&self, global: &GlobalOptions) -> Result<Config> {
        // A server folder is one that `blockdb init` has made. It contains the database and the server's settings.
        let folder = global.server_folder.as_ref().filter(|_| global.names_server_folder);
        let sources = ConfigSources {
            file: self.config.clone().or_else(|| folder.map(|folder| folder.settings_file())),
            environment: super::serve::environment_variables(),
            certs: self.certs.clone(),
            // The server has checked its address.
            insecure: true,
            ..ConfigSources::default()
        };
        let mut config = sources.load_without_validation()?;
        // The address that a node has announced is in its encrypted files. It usually has the port of the settings.
        if global.names_server_folder && !global.lacks_master_key()? {
            global.set_node_listen_address(&mut config, &global.options()?)?;
        }
        Ok(config)
    }
}

/// Returns the URL of the server whose folder the command line names.
pub fn folder_server_url(global: &GlobalOptions) -> Result<String> {
    local_url(&HealthCommand { config: None, certs: None }.load_server_config(global)?)
}

/// Returns the URL under which the machine itself reaches a server with this configuration.
fn local_url(config: &Config) -> Result<String> {
    let scheme = if config.tls.certificate.is_empty() { "http" } else { "https" };
    let listen_address = config.listen_address()?;
    // The certificate of an invited node has its host name, and not the address of that name.
    if config.server.listen.parse::<SocketAddr>().is_err() {
        return Ok(format!("{scheme}://{}", config.server.listen));
    }
    let ip: IpAddr = match listen_address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    Ok(format!("{scheme}://{}", SocketAddr::new(ip, listen_address.port())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_on_all_addresses_is_asked_on_the_loopback_address() {
        for (listen, certificate, url) in [
            ("127.0.0.1:7420", "", "http://127.0.0.1:7420"),
            ("0.0.0.0:7000", "server.crt", "https://127.0.0.1:7000"),
            ("[::]:7000", "server.crt", "https://[::1]:7000"),
            ("localhost:7420", "server.crt", "https://localhost:7420"),
            ("192.0.2.1:7420", "server.crt", "https://192.0.2.1:7420"),
        ] {
            let mut config = Config { insecure: true, ..Config::default() };
            config.server.listen = listen.to_owned();
            config.tls.certificate = certificate.to_owned();
            assert_eq!(local_url(&config).unwrap(), url);
        }
    }
}
