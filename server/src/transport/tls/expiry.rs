//! When certificates expire.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, Error, RootCertStore};

use super::crypto_provider;

const DAY_S: u64 = 24 * 3600;
/// 1 January 10000. No certificate is valid by then.
const FAR_FUTURE_S: u64 = 253_402_300_800;

/// A certificate in use, and when it expires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateExpiry {
    /// The setting that names its file.
    setting: &'static str,
    /// Seconds since the epoch.
    expires_at_s: u64,
}

impl CertificateExpiry {
    /// Reads the expiry of `certificate`. The verifier reports it in its error if the certificate is checked for a
    /// time in the far future.
    pub fn read(
        setting: &'static str,
        certificate: &CertificateDer<'static>,
    ) -> Option<CertificateExpiry> {
        let mut roots = RootCertStore::empty();
        roots.add(certificate.clone()).ok()?;
        let builder =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), crypto_provider());
        let far_future = UnixTime::since_unix_epoch(Duration::from_secs(FAR_FUTURE_S));
        let name = ServerName::try_from("localhost").ok()?;
        let verification =
            builder.build().ok()?.verify_server_cert(certificate, &[], &name, &[], far_future);
        match verification {
            Err(Error::InvalidCertificate(CertificateError::ExpiredContext {
                not_after, ..
            })) => Some(CertificateExpiry { setting, expires_at_s: not_after.as_secs() }),
            _ => None,
        }
    }

    /// A message for operators if fewer than `days` are left at `now_s`.
    pub fn warning(&self, now_s: u64, days: u32) -> Option<String> {
        let CertificateExpiry { setting, expires_at_s } = self;
        let remaining_s = expires_at_s.saturating_sub(now_s);
        let is_expiring = remaining_s < u64::from(days) * DAY_S;
        is_expiring.then(|| match remaining_s / DAY_S {
            _ if now_s >= *expires_at_s => {
                format!("{setting} has expired, and connections fail: renew it")
            }
            0 => format!("{setting} expires within a day: renew it"),
            remaining_days => format!("{setting} expires in {remaining_days} days: renew it"),
        })
    }
}
