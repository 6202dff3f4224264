//! The security settings of a client: its token, its certificate, and the authority that it trusts. Each is
//! given as text or as a file, or is read from the environment.

pub(super) mod token;

use std::fmt;
use std::sync::Arc;

use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};
use tonic::{Request, Status};

use self::token::ClientToken;
use crate::api::trust::read_bounded;
use crate::client::identity::DATABASE_HEADER_NAME;
use crate::client::reads::ReadHeaders;
use crate::client::request_slots::{CANCELLED_WRITES_HEADER, WriteTracker};
use crate::collection::CollectionId;
use crate::disk::Vfs;
use crate::error::{Code, Error, Result};
use crate::text::decode_pem;

/// Maximum size of a file. Tokens of identity providers have a few kilobytes, and certificate files rarely
/// more than 300 KiB.
pub(super) const FILE_BYTES_MAX: u64 = 1 << 20;

/// The values that the caller of [`ConnectOptions`](crate::ConnectOptions) has set.
#[derive(Clone, Default)]
pub(super) struct SecurityOptions {
    /// A token, or a file with one.
    pub token: Option<String>,
    /// Certificates of authorities in PEM, or a file with them.
    pub ca_pem_or_path: Option<String>,
    /// Files with a certificate and its key.
    pub certificate: Option<(String, String)>,
}

impl fmt::Debug for SecurityOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecurityOptions")
            .field("token", &self.token.is_some())
            .finish_non_exhaustive()
    }
}

/// The headers of each call: the token, which is never displayed, and for reads how new the data must be.
#[derive(Clone, Default)]
pub struct Credentials {
    pub(super) token: Option<Arc<ClientToken>>,
    read_headers: Option<ReadHeaders>,
    database_id: Option<MetadataValue<Ascii>>,
    pub(super) write_tracker: Arc<WriteTracker>,
}

impl Credentials {
    /// Names the database that the calls are meant for. Servers of other ones refuse them.
    pub fn for_database(self, database: Option<CollectionId>) -> Self {
        let header = |id: CollectionId| {
            id.to_string().parse().expect("an id has only letters, digits and dashes")
        };
        Credentials { database_id: database.map(header), ..self }
    }

    /// Adds the headers of reads that any node may serve.
    pub(super) fn with_read_headers(self, read_headers: ReadHeaders) -> Self {
        Credentials { read_headers: Some(read_headers), ..self }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials({})", if self.token.is_some() { "a token" } else { "none" })
    }
}

impl Interceptor for Credentials {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &self.token {
            request.metadata_mut().insert("authorization", token.header());
        }
        if let Some(database) = &self.database_id {
            request.metadata_mut().insert(DATABASE_HEADER_NAME, database.clone());
        }
        if let Some(cancelled_writes) =
            self.write_tracker.cancelled_writes_header().and_then(|ids| ids.parse().ok())
        {
            request.metadata_mut().insert(CANCELLED_WRITES_HEADER, cancelled_writes);
        }
        if let Some(read_headers) = &self.read_headers {
            read_headers.add_to(request.metadata_mut());
        }
        Ok(request)
    }
}

/// The identity of a client, and the authority that it trusts.
#[derive(Clone, Default)]
pub struct ClientSecurity {
    credentials: Credentials,
    ca_certificate: Option<Certificate>,
    tls_identity: Option<Identity>,
}

impl fmt::Debug for ClientSecurity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientSecurity")
            .field("credentials", &self.credentials)
            .finish_non_exhaustive()
    }
}

fn env_var(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|text| !text.is_empty())
}

fn read_pem_file(vfs: &dyn Vfs, setting_name: &str, path: &str) -> Result<Vec<u8>> {
    let missing_file_error =
        || Error::new(Code::NotFound, format!("{setting_name}: there is no file {path:?}"));
    Ok(decode_pem(
        &read_bounded(vfs, path.as_ref(), FILE_BYTES_MAX)?.ok_or_else(missing_file_error)?,
    ))
}

impl ClientSecurity {
    /// Reads the given values. Missing ones are read from the environment.
    pub(super) fn load(options: &SecurityOptions, vfs: &Arc<dyn Vfs>) -> Result<ClientSecurity> {
        let token = options.token.clone().or_else(|| env_var("BLOCKDB_TOKEN"));
        let token = token.map(|text| ClientToken::load(vfs, &text).map(Arc::new)).transpose()?;
        let authority = options.ca_pem_or_path.clone().or_else(|| env_var("BLOCKDB_CA"));
        let authority = authority.map(|text| match text.contains("-----BEGIN") {
            true => Ok(decode_pem(text.as_bytes())),
            false => read_pem_file(&**vfs, "ca", &text),
        });
        let certificate_from_env =
            || Some((env_var("BLOCKDB_CLIENT_CERTIFICATE")?, env_var("BLOCKDB_CLIENT_KEY")?));
        let identity =
            options.certificate.clone().or_else(certificate_from_env).map(|(certificate, key)| {
                let certificate = read_pem_file(&**vfs, "client certificate", &certificate)?;
                Ok::<_, Error>(Identity::from_pem(
                    certificate,
                    read_pem_file(&**vfs, "client key", &key)?,
                ))
            });
        Ok(ClientSecurity {
            credentials: Credentials { token, ..Credentials::default() },
            ca_certificate: authority.transpose()?.map(Certificate::from_pem),
            tls_identity: identity.transpose()?,
        })
    }

    /// The headers to send with each call of a new client.
    pub fn credentials(&self) -> Credentials {
        Credentials { write_tracker: Arc::default(), ..self.credentials.clone() }
    }

    /// Returns the endpoint of the server at `url`, which must begin with `http://` or `https://`. If there
    /// is a token, another machine must be reached over https.
    pub fn endpoint(&self, url: &str) -> Result<Endpoint> {
        // Check that the address has only a scheme, a host and a port.
        let after_scheme = url.split_once("://").map_or(url, |(_, rest)| rest);
        let end_of_host = after_scheme.find(['/', '?', '#']).unwrap_or(after_scheme.len());
        if after_scheme[..end_of_host].contains('@') {
            // The message does not repeat the address, because it may contain a password.
            return Err(Error::invalid(
                "the address of a server contains no user and no password; use a token",
            ));
        }
        let invalid_address_error = || {
            Error::invalid(format!(
                "invalid address {url:?}: use one like http://127.0.0.1:7420 or https://db.example.com:7420"
            ))
        };
        let is_encrypted = url.starts_with("https://");
        if !is_encrypted && !url.starts_with("http://") {
            return Err(invalid_address_error());
        }
        let endpoint =
            Endpoint::from_shared(url.to_owned()).map_err(|_| invalid_address_error())?;
        let path = endpoint.uri().path();
        if !path.trim_matches('/').is_empty() {
            return Err(Error::invalid(format!(
                "invalid address {url:?}: a server has no path; remove {path:?}"
            )));
        }
        if let Some(query_start) = url.find(['?', '#']) {
            return Err(Error::invalid(format!(
                "invalid address {url:?}: a server has no query; remove {:?}",
                &url[query_start..]
            )));
        }
        // `Uri` drops a port above 65535, and the call would go to port 80.
        let authority = endpoint.uri().authority().map_or("", |authority| authority.as_str());
        let after_host = authority.rsplit(']').next().unwrap_or_default();
        if after_host.contains(':') && endpoint.uri().port_u16().is_none() {
            return Err(invalid_address_error());
        }
        let host = endpoint
            .uri()
            .host()
            .ok_or_else(invalid_address_error)?
            .trim_matches(['[', ']'])
            .to_owned();
        // Without TLS, a token may only be sent to this machine.
        if !is_encrypted {
            let address = host.parse::<std::net::IpAddr>();
            let is_loopback =
                host == "localhost" || address.is_ok_and(|address| address.is_loopback());
            return match self.credentials.token.is_some() && !is_loopback {
                true => Err(Error::invalid(format!(
                    "cannot send a token to {url:?} without encryption; use an https address"
                ))),
                false => Ok(endpoint),
            };
        }
        // Configure TLS with the trusted authorities and the certificate of the client.
        let tls = match &self.ca_certificate {
            Some(authority) => ClientTlsConfig::new().ca_certificate(authority.clone()),
            // iOS does not list its authorities, so the library has those of Mozilla. On Android, the Kotlin layer passes them.
            #[cfg(target_os = "ios")]
            None => ClientTlsConfig::new().with_webpki_roots(),
            #[cfg(not(target_os = "ios"))]
            None => ClientTlsConfig::new().with_native_roots(),
        };
        let tls = match &self.tls_identity {
            Some(identity) => tls.identity(identity.clone()),
            None => tls,
        };
        endpoint.tls_config(tls).map_err(|error| {
            let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}"));
            let cause = cause.unwrap_or_default();
            Error::invalid(format!("the certificates for {url} cannot be used{cause}"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_a_known_scheme_a_host_a_valid_port_and_no_path() {
        let security = ClientSecurity::default();
        for good in ["http://127.0.0.1:7420", "http://[::1]:7420/", "http://localhost", "http://a"]
        {
            security.endpoint(good).unwrap();
        }
        for bad in [
            "localhost:7420",
            "ftp://localhost",
            "http://",
            "http://localhost:99999",
            "http://[::1]:99999",
            "http://localhost:port",
            "http://localhost:7420/orders",
            "http://localhost:7420?token=x",
            "http://localhost:7420/#x",
        ] {
            let error = security.endpoint(bad).unwrap_err();
            assert!(error.detail().contains("invalid address"), "{bad}: {error}");
        }
    }

    #[test]
    fn a_password_in_an_address_is_refused_and_not_repeated() {
        for bad in ["http://alice:secret@localhost:7420", "https://secret@db.example.com/x"] {
            let error = ClientSecurity::default().endpoint(bad).unwrap_err();
            assert!(error.detail().contains("use a token"), "{bad}: {error}");
            assert!(!error.to_string().contains("secret"), "{error}");
        }
    }
}
