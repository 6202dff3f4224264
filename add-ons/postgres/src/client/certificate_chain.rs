//! Decides whether a server's certificate is trusted, by the rules that OpenSSL applies for `psql`.
//!
//! They accept more than those of webpki: version 1, and a certificate that is its own root. They
//! also demand more: a root must be self-signed, valid now, and allowed to issue certificates.

use std::net::IpAddr;

use rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};

use super::certificate::Certificate;

/// Real chains have up to four certificates. The limit ends cycles.
const CHAIN_LENGTH_MAX: usize = 10;
/// The bit `keyCertSign` of the key usage.
const KEY_USAGE_CERT_SIGN: u8 = 0x04;
/// The bits `digitalSignature`, `keyEncipherment` and `keyAgreement`.
const KEY_USAGE_SERVER_MASK: u8 = 0xa8;

/// What a chain is built from.
pub(super) struct ChainBuilder<'a> {
    /// The certificates of the file `sslrootcert`.
    pub roots: Vec<Certificate<'a>>,
    /// The other certificates that the server has sent.
    pub intermediates: Vec<Certificate<'a>>,
    pub algorithms: &'a [&'static dyn SignatureVerificationAlgorithm],
    pub now_seconds: u64,
}

impl<'a> ChainBuilder<'a> {
    /// The certificates from `leaf` to a root, or the reason why it is not trusted.
    pub fn build_chain(
        &'a self,
        leaf: &'a Certificate<'a>,
    ) -> Result<Vec<&'a Certificate<'a>>, String> {
        if leaf.key_usage.is_some_and(|usage| usage & KEY_USAGE_SERVER_MASK == 0) {
            return Err("its key usage excludes servers".to_owned());
        }
        let mut chain = vec![leaf];
        while chain.len() <= CHAIN_LENGTH_MAX {
            let last = chain[chain.len() - 1];
            if let Some(defect) = self.find_defect(last) {
                let subject_text =
                    if chain.len() == 1 { "it" } else { "the certificate of its issuer" };
                return Err(format!("{subject_text} {defect}"));
            }
            let is_trusted_root = self.roots.iter().any(|root| root.encoded == last.encoded);
            if is_trusted_root && last.issuer == last.subject {
                return Ok(chain);
            }
            // An authority can have several certificates, of which some have expired.
            let candidates = self.roots.iter().chain(&self.intermediates);
            let issuers =
                candidates.filter(|it| it.encoded != last.encoded && self.is_issuer_of(it, last));
            let Some(issuer) = issuers.min_by_key(|it| self.find_defect(it).is_some()) else {
                break;
            };
            // Version 1 cannot mark an authority, so only the user's own roots may have it.
            let is_version_1_root = issuer.is_version_1
                && issuer.issuer == issuer.subject
                && self.roots.iter().any(|root| root.encoded == issuer.encoded);
            if !(issuer.is_ca || is_version_1_root)
                || issuer.key_usage.is_some_and(|usage| usage & KEY_USAGE_CERT_SIGN == 0)
                || issuer.path_len_max.is_some_and(|max| chain.len() - 1 > usize::from(max))
            {
                return Err("its issuer is not allowed to issue it".to_owned());
            }
            chain.push(issuer);
        }
        Err("no trusted root has signed it with a supported algorithm; set sslrootcert to the file \
             with the root certificate of the server's authority"
            .to_owned())
    }

    fn find_defect(&self, certificate: &Certificate) -> Option<&'static str> {
        let [from, until] = certificate.validity_unix_seconds;
        let defects = [
            (self.now_seconds < from, "is not valid yet; check the clock"),
            (self.now_seconds > until, "has expired; renew it"),
            (certificate.excludes_server_auth, "has an extended key usage that excludes servers"),
            (certificate.has_unknown_critical_extension, "has an unknown critical extension"),
        ];
        defects.into_iter().find_map(|(applies, fault)| applies.then_some(fault))
    }

    fn is_issuer_of(&self, issuer: &Certificate, subject: &Certificate) -> bool {
        let matching_algorithms = self
            .algorithms
            .iter()
            .filter(|it| *it.signature_alg_id() == *subject.signature_algorithm);
        issuer.subject == subject.issuer
            && is_signature_valid(
                issuer,
                matching_algorithms,
                &subject.signed_part_der,
                subject.signature,
            )
    }
}

/// Whether the key of `signer` has signed `message` with one of the algorithms.
pub(super) fn is_signature_valid<'a>(
    signer: &Certificate,
    mut algorithms: impl Iterator<Item = &'a &'static dyn SignatureVerificationAlgorithm>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = SubjectPublicKeyInfoDer::from(&signer.public_key_info[..]);
    webpki::RawPublicKeyEntity::try_from(&key)
        .is_ok_and(|key| algorithms.any(|it| key.verify_signature(*it, message, signature).is_ok()))
}

/// Whether a name in a certificate covers `host`. A leading `*` replaces exactly one label.
pub(super) fn name_matches_host(name: &str, host: &str) -> bool {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return name.parse() == Ok(ip);
    }
    match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((label, rest))) => {
            !label.is_empty() && domain.eq_ignore_ascii_case(rest)
        }
        _ => name.eq_ignore_ascii_case(host),
    }
}
