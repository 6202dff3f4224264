//! Where a database is and how to log in: the parameters of an address, completed by environment
//! variables and defaults. See <https://www.postgresql.org/docs/current/libpq-connect.html>.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use blockdb::{Code, Error, Result};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use zeroize::Zeroizing;

use super::address_syntax::{self, malformed_address_error};

/// The supported parameters, with their environment variables.
const SUPPORTED_PARAMETERS: &[(&str, &str)] = &[
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("port", "PGPORT"),
    ("dbname", "PGDATABASE"),
    ("user", "PGUSER"),
    ("password", "PGPASSWORD"),
    ("passfile", "PGPASSFILE"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("application_name", "PGAPPNAME"),
    ("options", "PGOPTIONS"),
    ("sslmode", "PGSSLMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("target_session_attrs", "PGTARGETSESSIONATTRS"),
];

/// Other parameters of libpq, with their variables and the values that this client meets anyway.
/// To ignore another value could connect to another server, or with less protection.
const UNSUPPORTED_PARAMETERS: &[(&str, &str, &[&str])] = &[
    ("client_encoding", "", &["UTF8", "utf8", "UTF-8", "utf-8"]),
    ("gssencmode", "PGGSSENCMODE", &["disable", "prefer"]),
    ("keepalives", "", &["1"]),
    ("keepalives_count", "", &[]),
    ("keepalives_idle", "", &[]),
    ("keepalives_interval", "", &[]),
    ("load_balance_hosts", "PGLOADBALANCEHOSTS", &["disable"]),
    ("replication", "", &[]),
    ("require_auth", "PGREQUIREAUTH", &[]),
    ("requirepeer", "PGREQUIREPEER", &[]),
    ("requiressl", "PGREQUIRESSL", &["0"]),
    ("service", "PGSERVICE", &[]),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION", &["TLSv1.3"]),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION", &["TLSv1", "TLSv1.1", "TLSv1.2"]),
    ("sslcertmode", "PGSSLCERTMODE", &["allow"]),
    ("sslcompression", "", &["0"]),
    ("sslcrl", "PGSSLCRL", &[]),
    ("sslcrldir", "PGSSLCRLDIR", &[]),
    ("sslnegotiation", "PGSSLNEGOTIATION", &["postgres"]),
    ("sslpassword", "", &[]),
    ("sslsni", "PGSSLSNI", &["1"]),
    ("tcp_user_timeout", "", &[]),
];

/// The folders in which builds of PostgreSQL create their socket.
pub(super) const DEFAULT_SOCKET_FOLDERS: [&str; 2] = ["/var/run/postgresql", "/tmp"];
/// libpq has no limit. A service has to report a server that does not answer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const URI_ESCAPE_SET: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// The parameter `sslmode`, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SslMode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

/// The parameter `channel_binding`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChannelBindingMode {
    Disable,
    Prefer,
    Require,
}

/// The name, the IP address and the port of a server.
type ServerEndpoint = (String, Option<IpAddr>, u16);

/// The address of a database. It is displayed as a URI without password and options.
#[derive(Clone)]
pub struct Address {
    /// A name, an IP address, or the folder of a Unix socket.
    pub(super) host: String,
    pub(super) host_ip: Option<IpAddr>,
    pub(super) port: u16,
    /// The further servers of a list.
    other_servers: Vec<ServerEndpoint>,
    /// Whether standby servers are skipped. With a list of servers, they always are.
    pub(super) requires_primary: bool,
    /// A system identifier and a timeline. A primary of this system with an earlier timeline is skipped.
    pub(crate) system_id_and_min_timeline: Option<(i64, u32)>,
    database: String,
    user: String,
    pub(super) password: Option<Zeroizing<String>>,
    pub(super) password_file: Option<PathBuf>,
    pub(super) connect_timeout: Option<Duration>,
    pub(super) application_name: String,
    pub(super) options: Option<String>,
    pub(super) ssl_mode: SslMode,
    pub(super) channel_binding: ChannelBindingMode,
    pub(super) root_cert_file: Option<PathBuf>,
    pub(super) revocation_file: Option<PathBuf>,
    pub(super) certificate_file: Option<PathBuf>,
    pub(super) key_file: Option<PathBuf>,
}

impl Address {
    /// Reads `postgres://user:password@host:port/database?name=value` or `name=value name=value`.
    /// The variables `PGHOST`, `PGPASSWORD` and so on supply what is missing. Files with passwords
    /// and certificates are read for each connection, so that they can be replaced.
    ///
    /// Returns `invalid_argument` for a malformed address, and `unsupported` for a parameter of
    /// libpq that this client lacks.
    pub fn parse(text: &str) -> Result<Address> {
        Address::parse_with_env(text, |name| std::env::var(name).ok())
    }

    /// The same with other environment variables than those of the process.
    pub fn parse_with_env(text: &str, env_var: impl Fn(&str) -> Option<String>) -> Result<Address> {
        let env_var = |name: &str| env_var(name).filter(|value| !value.is_empty());
        let values = resolve_parameters(text, &env_var)?;
        let get = |name: &str| values.get(name).map(|it| it.as_str()).filter(|it| !it.is_empty());

        // The server.
        let mut other_servers = parse_endpoints(["host", "hostaddr", "port"].map(get))?;
        let (host, host_ip, port) = other_servers.remove(0);
        let seconds = get("connect_timeout").map(str::parse::<i32>).transpose();
        let connect_timeout = match seconds {
            Ok(None) => Some(CONNECT_TIMEOUT),
            Ok(Some(..=0)) => None,
            Ok(Some(seconds)) => Some(Duration::from_secs(seconds.unsigned_abs().into())),
            Err(_) => {
                return Err(malformed_address_error(
                    "connect_timeout is not a whole number of seconds",
                ));
            }
        };

        // The user and the user's files.
        let login_name = || ["USER", "LOGNAME", "USERNAME"].into_iter().find_map(&env_var);
        let user = get("user").map(str::to_owned).or_else(login_name);
        let user = user.ok_or_else(|| malformed_address_error("it names no user"))?;
        let (home, folder, password_file_name) = match cfg!(windows) {
            true => (env_var("APPDATA"), "postgresql", "postgresql/pgpass.conf"),
            false => (env_var("HOME"), ".postgresql", ".pgpass"),
        };
        let path_in_home = |name: &str| home.as_ref().map(|home| Path::new(home).join(name));
        let cert_file_path = |parameter: &str, name: &str| {
            get(parameter).map(PathBuf::from).or_else(|| path_in_home(&format!("{folder}/{name}")))
        };

        Ok(Address {
            host,
            host_ip,
            port,
            requires_primary: match get("target_session_attrs") {
                Some("any") | None => !other_servers.is_empty(),
                Some("read-write" | "primary") => true,
                Some(_) => {
                    return Err(invalid_choice_error(
                        "target_session_attrs",
                        "any, read-write or primary",
                    ));
                }
            },
            system_id_and_min_timeline: None,
            other_servers,
            database: get("dbname").unwrap_or(&user).to_owned(),
            user,
            password: get("password").map(|it| Zeroizing::new(it.to_owned())),
            password_file: get("passfile")
                .map(PathBuf::from)
                .or_else(|| path_in_home(password_file_name)),
            connect_timeout,
            application_name: get("application_name").unwrap_or("blockdb").to_owned(),
            options: get("options").map(str::to_owned),
            ssl_mode: parse_ssl_mode(get("sslmode"), get("sslrootcert") == Some("system"))?,
            channel_binding: match get("channel_binding") {
                Some("disable") => ChannelBindingMode::Disable,
                Some("prefer") | None => ChannelBindingMode::Prefer,
                Some("require") => ChannelBindingMode::Require,
                Some(_) => {
                    return Err(invalid_choice_error(
                        "channel_binding",
                        "disable, prefer or require",
                    ));
                }
            },
            root_cert_file: cert_file_path("sslrootcert", "root.crt"),
            revocation_file: cert_file_path("sslcrl", "root.crl"),
            certificate_file: cert_file_path("sslcert", "postgresql.crt"),
            key_file: cert_file_path("sslkey", "postgresql.key"),
        })
    }

    /// The name of the database.
    pub fn database(&self) -> &str {
        &self.database
    }

    /// The name of the role that logs in.
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Whether the address or `PGPASSWORD` contains a password.
    pub fn has_password(&self) -> bool {
        self.password.is_some()
    }

    /// One address for each server of the list.
    pub(crate) fn servers(&self) -> impl Iterator<Item = Address> {
        let first = (self.host.clone(), self.host_ip, self.port);
        std::iter::once(first).chain(self.other_servers.clone()).map(|(host, host_ip, port)| {
            Address { host, host_ip, port, other_servers: Vec::new(), ..self.clone() }
        })
    }

    /// The path of the Unix socket, unless the address uses TCP.
    pub(super) fn unix_socket_path(&self) -> Option<PathBuf> {
        let is_folder = self.host.starts_with('/') && self.host_ip.is_none();
        is_folder.then(|| socket_path(&self.host, self.port))
    }
}

/// Reads the lists of `host`, `hostaddr` and `port`. The result has at least one server. A single port
/// applies to all.
fn parse_endpoints(lists: [Option<&str>; 3]) -> Result<Vec<ServerEndpoint>> {
    let [names, ips, ports] =
        lists.map(|list| list.iter().flat_map(|it| it.split(',')).collect::<Vec<_>>());
    let count = names.len().max(ips.len()).max(1);
    let has_valid_length = |list: &[&str]| list.is_empty() || list.len() == count;
    if !has_valid_length(&names)
        || !has_valid_length(&ips)
        || !(has_valid_length(&ports) || ports.len() == 1)
    {
        return Err(malformed_address_error("the lists of hosts and ports have different lengths"));
    }
    let parse_endpoint = |index: usize| {
        let [name, ip, port] =
            [names.get(index), ips.get(index), ports.get(index).or(ports.first())]
                .map(|it| it.copied().filter(|it| !it.is_empty()));
        let port = port.unwrap_or("5432").trim().parse().ok().filter(|port| *port > 0);
        let port = port
            .ok_or_else(|| malformed_address_error("the port is not a number from 1 to 65535"))?;
        let host_ip = ip.map(str::parse).transpose();
        let host_ip =
            host_ip.map_err(|_| malformed_address_error("hostaddr is not an IP address"))?;
        Ok((name.or(ip).unwrap_or_else(|| default_host(port)).to_owned(), host_ip, port))
    };
    (0..count).map(parse_endpoint).collect()
}

/// The parameters of the address, and of the environment where the address lacks them.
fn resolve_parameters(
    text: &str,
    env_var: &impl Fn(&str) -> Option<String>,
) -> Result<BTreeMap<String, Zeroizing<String>>> {
    let mut values = BTreeMap::new();
    let mut follows_password = false;
    for (name, value) in address_syntax::parse_parameters(text)? {
        let mut known = SUPPORTED_PARAMETERS
            .iter()
            .map(|it| it.0)
            .chain(UNSUPPORTED_PARAMETERS.iter().map(|it| it.0));
        if !known.any(|known| known == name) {
            let names: Vec<&str> = SUPPORTED_PARAMETERS.iter().map(|it| it.0).collect();
            // Such a name can be the rest of a password with a space or an ampersand.
            let name = if follows_password { "after the password" } else { &format!("{name:?}") };
            return Err(Error::invalid(format!(
                "the address of PostgreSQL has an unknown parameter {name}; use only {}",
                names.join(", ")
            )));
        }
        let is_password_in_userinfo = text.contains("://") && !text.contains("password=");
        follows_password = name == "password" && !is_password_in_userinfo;
        values.insert(name, value);
    }
    for (name, variable_name, accepted_values) in UNSUPPORTED_PARAMETERS {
        let (value, source) = match values.get(*name) {
            Some(value) => (Some(value.to_string()), format!("the parameter {name}")),
            None if variable_name.is_empty() => continue,
            None => (env_var(variable_name), format!("the variable {variable_name}")),
        };
        if value
            .is_some_and(|value| !value.is_empty() && !accepted_values.contains(&value.as_str()))
        {
            let detail = format!("{source} of PostgreSQL is not supported; remove it");
            return Err(Error::new(Code::Unsupported, detail));
        }
    }
    for (name, variable_name) in SUPPORTED_PARAMETERS {
        if let Some(value) = env_var(variable_name) {
            values.entry((*name).to_owned()).or_insert(Zeroizing::new(value));
        }
    }
    Ok(values)
}

fn parse_ssl_mode(value: Option<&str>, uses_system_roots: bool) -> Result<SslMode> {
    Ok(match value {
        Some("verify-full") => SslMode::VerifyFull,
        None if uses_system_roots => SslMode::VerifyFull,
        // Public authorities certify every host, so only the name identifies the server.
        _ if uses_system_roots => {
            return Err(invalid_choice_error("with sslrootcert=system, sslmode", "verify-full"));
        }
        Some("disable") => SslMode::Disable,
        Some("allow") => SslMode::Allow,
        Some("prefer") | None => SslMode::Prefer,
        Some("require") => SslMode::Require,
        Some("verify-ca") => SslMode::VerifyCa,
        Some(_) => {
            let allowed_values = "disable, allow, prefer, require, verify-ca or verify-full";
            return Err(invalid_choice_error("sslmode", allowed_values));
        }
    })
}

fn invalid_choice_error(parameter: &str, allowed_values: &str) -> Error {
    Error::invalid(format!("in the address of PostgreSQL, {parameter} must be {allowed_values}"))
}

fn default_host(port: u16) -> &'static str {
    if cfg!(windows) {
        return "localhost";
    }
    // Every user can create a socket in /tmp. Use it only where the other folder does not exist.
    let [package_dir, temp_dir] = DEFAULT_SOCKET_FOLDERS;
    let should_use_temp_dir =
        !Path::new(package_dir).exists() && socket_path(temp_dir, port).exists();
    if should_use_temp_dir { temp_dir } else { package_dir }
}

fn socket_path(folder: &str, port: u16) -> PathBuf {
    Path::new(folder).join(format!(".s.PGSQL.{port}"))
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let escape = |text: &str| utf8_percent_encode(text, URI_ESCAPE_SET).to_string();
        let server = |Address { host, port, .. }| match host.parse() {
            Ok(IpAddr::V6(_)) => format!("[{host}]:{port}"),
            _ => format!("{}:{port}", escape(&host)),
        };
        let servers = self.servers().map(server).collect::<Vec<_>>().join(",");
        write!(f, "postgres://{}@{servers}/{}", escape(&self.user), escape(&self.database))
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
