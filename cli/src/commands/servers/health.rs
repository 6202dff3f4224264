//! `health`: asks a server whether it is ready, for the health checks of containers and for scripts.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use blockdb::{Error, Result};
use blockdb_server::{Config, ConfigSources, check_ready};
use clap::Args;

use crate::args::Cli;
use crate::exit::CommandResult;
use crate::open::check_is_folder_path;
use crate::output::{Output, print_note};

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
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let mut options = cli.connect_options()?;
        let url = match cli.url() {
            Some(url) => url.to_owned(),
            None => {
                // Otherwise another server would be asked.
                check_is_folder_path(&cli.db)?;
                let config = self.load_server_config(cli)?;
                if !cli.has_ca() && !config.tls.authority.is_empty() {
                    options = options.ca(&config.tls.authority);
                }
                let url = local_url(&config)?;
                // The server of this machine may have another folder.
                if !cli.uses_default_db_path && !cli.names_server_folder {
                    let folder = cli.db.display();
                    print_note(cli.output, &format!("asking {url}, because {folder} is not a URL"));
                }
                url
            }
        };
        if url.contains(',') {
            let detail = "`health` needs the URL of one server: `blockdb --db http://NODE health`";
            return Err(Error::invalid(detail).into());
        }
        check_ready(&url, &options)?;
        match output.is_json() {
            true => Ok(output.write_object(&serde_json::json!({ "status": "ready" }))?),
            false => Ok(output.write_line("ready")?),
        }
    }

    /// Reads the configuration of the server on this machine.
    fn load_server_config(&self, cli: &Cli) -> Result<Config> {
        // A server folder is one that `blockdb init` has made. It contains the database and the server's settings.
        let folder = cli.server_folder.as_ref().filter(|_| cli.names_server_folder);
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
        if cli.names_server_folder && !cli.lacks_master_key()? {
            cli.set_node_listen_address(&mut config, &cli.options()?)?;
        }
        Ok(config)
    }
}

/// Returns the URL of the server whose folder the command line names.
pub fn folder_server_url(cli: &Cli) -> Result<String> {
    local_url(&HealthCommand { config: None, certs: None }.load_server_config(cli)?)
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
