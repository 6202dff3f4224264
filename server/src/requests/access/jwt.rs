//! JSON Web Tokens of an identity provider (RFC 7519). The algorithm, the issuer and the audience are fixed by the
//! configuration, and a token without an expiry is refused.

use blockdb::unstable::access::{AccessTable, CollectionPattern, Principal};
use blockdb::{Code, Error, Result};
use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, DecodingKey, Validation, decode};
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey,
    VerificationAlgorithm,
};
use serde_json::{Map, Value};
use signature::Verifier;

use crate::config::{AuthSettings, read_file};

/// Tolerated difference between the clocks of the provider and the server.
const LEEWAY_S: u64 = 30;
/// The value of the tenant's claim for a token of no tenant.
const NO_TENANT: &str = "*";
const PEM_BEGIN: &str = "-----BEGIN";

/// Signatures are checked with `ring`, which TLS uses too.
static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| no_signer(),
    verifier_factory: create_verifier,
    key_utils: KeyUtils::new_unimplemented(),
};

fn no_signer() -> jsonwebtoken::errors::Result<Box<dyn JwtSigner>> {
    Err(ErrorKind::UnsupportedAlgorithm.into())
}

struct RingVerifier {
    algorithm: Algorithm,
    key: UnparsedPublicKey<Vec<u8>>,
}

fn create_verifier(
    algorithm: &Algorithm,
    key: &DecodingKey,
) -> jsonwebtoken::errors::Result<Box<dyn JwtVerifier>> {
    let scheme: &'static dyn VerificationAlgorithm = match algorithm {
        Algorithm::EdDSA => &ED25519,
        Algorithm::ES256 => &ECDSA_P256_SHA256_FIXED,
        Algorithm::RS256 => &RSA_PKCS1_2048_8192_SHA256,
        _ => return Err(ErrorKind::UnsupportedAlgorithm.into()),
    };
    let key = UnparsedPublicKey::new(scheme, key.try_get_as_bytes()?.to_vec());
    Ok(Box::new(RingVerifier { algorithm: *algorithm, key }))
}

impl Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        self.key.verify(message, signature).map_err(|_| signature::Error::new())
    }
}

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

/// Accepts the tokens of one provider.
#[derive(Debug)]
pub struct JwtAuthenticator {
    /// All keys are accepted, so that the provider can change its key.
    keys: Vec<DecodingKey>,
    validation: Validation,
    roles_claim: String,
    /// Empty if tokens belong to no tenant.
    tenant_claim: String,
}

fn unauthenticated_error(detail: impl Into<String>) -> Error {
    Error::new(Code::Unauthenticated, detail)
}

impl JwtAuthenticator {
    /// Reads the key file that `settings` name. `None` if no key is configured.
    pub fn new(settings: &AuthSettings) -> Result<Option<JwtAuthenticator>> {
        let AuthSettings { jwt_key, jwt_algorithm, jwt_issuer, jwt_audience, .. } = settings;
        if jwt_key.is_empty() {
            return Ok(None);
        }
        if jwt_issuer.is_empty() || jwt_audience.is_empty() {
            let detail = "auth.jwt_key also needs auth.jwt_issuer and auth.jwt_audience";
            return Err(Error::invalid(detail));
        }
        let pem = blockdb::unstable::text::decode_pem(&read_file("auth.jwt_key", jwt_key)?);
        type KeyParser = fn(&[u8]) -> jsonwebtoken::errors::Result<DecodingKey>;
        let (algorithm, parse_key): (_, KeyParser) = match jwt_algorithm.as_str() {
            "EdDSA" => (Algorithm::EdDSA, DecodingKey::from_ed_pem),
            "ES256" => (Algorithm::ES256, DecodingKey::from_ec_pem),
            "RS256" => (Algorithm::RS256, DecodingKey::from_rsa_pem),
            other => {
                let detail = format!("auth.jwt_algorithm {other:?}: use EdDSA, ES256 or RS256");
                return Err(Error::invalid(detail));
            }
        };
        // The file may contain several keys, each in its own PEM block.
        let text = String::from_utf8_lossy(&pem);
        let block_starts =
            text.match_indices(PEM_BEGIN).map(|(offset, _)| offset).collect::<Vec<_>>();
        let block_ends = block_starts.iter().skip(1).copied().chain([text.len()]);
        let blocks = block_starts
            .iter()
            .zip(block_ends)
            .map(|(begin, end)| parse_key(text[*begin..end].as_bytes()));
        let keys = blocks.collect::<Result<Vec<_>, _>>().unwrap_or_default();
        if keys.is_empty() {
            return Err(Error::invalid(format!(
                "auth.jwt_key: {jwt_key} must contain public keys for {jwt_algorithm} in PEM, and nothing else"
            )));
        }
        // An error means that it is installed already.
        let _ = PROVIDER.install_default();
        let mut validation = Validation::new(algorithm);
        validation.leeway = LEEWAY_S;
        validation.validate_nbf = true;
        validation.set_issuer(&[jwt_issuer]);
        validation.set_audience(&[jwt_audience]);
        validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
        Ok(Some(JwtAuthenticator {
            keys,
            validation,
            roles_claim: settings.jwt_roles_claim.clone(),
            tenant_claim: settings.jwt_tenant_claim.clone(),
        }))
    }

    /// The principal of a token. Its roles are in a claim: `writer` in all collections, `writer@acme.*` in some.
    pub fn authenticate(&self, token: &str, access_table: &AccessTable) -> Result<Principal> {
        let decode_with = |key| decode::<Map<String, Value>>(token, key, &self.validation);
        let is_wrong_key = |error: &jsonwebtoken::errors::Error| {
            matches!(error.kind(), ErrorKind::InvalidSignature)
        };
        // Try the keys in their order. Only a wrong signature leads to the next one.
        let mut attempts = self.keys.iter().map(decode_with);
        let first =
            attempts.next().ok_or_else(|| unauthenticated_error("the server has no key for it"))?;
        let result = attempts.fold(first, |result, next| match result {
            Err(error) if is_wrong_key(&error) => next,
            result => result,
        });
        let claims = result
            .map_err(|error| {
                unauthenticated_error(format!(
                    "invalid JSON Web Token: {}",
                    describe_error(error.kind())
                ))
            })?
            .claims;
        let name = claims.get("sub").and_then(Value::as_str).filter(|name| !name.is_empty());
        let name =
            name.ok_or_else(|| unauthenticated_error("the JSON Web Token has no subject"))?;
        if name.len() > 256 {
            return Err(unauthenticated_error(
                "the subject of the JSON Web Token is longer than 256 bytes",
            ));
        }
        // The roles are a list, or a text with spaces or commas between them.
        let roles = match claims.get(&self.roles_claim) {
            Some(Value::Array(roles)) => roles.iter().filter_map(Value::as_str).collect(),
            Some(Value::String(roles)) => roles.split([' ', ',']).collect(),
            _ => Vec::new(),
        };
        let mut role_patterns = Vec::new();
        for role in roles.into_iter().filter(|role| !role.is_empty()) {
            let (role, pattern) = role.split_once('@').unwrap_or((role, "*"));
            // Other applications have roles in the same claim, which mean nothing here.
            if let Ok(pattern) = CollectionPattern::parse(pattern) {
                role_patterns.push((role, vec![pattern]));
            }
        }
        let role_patterns: Vec<(&str, &[CollectionPattern])> =
            role_patterns.iter().map(|(role, pattern)| (*role, &pattern[..])).collect();
        let tenant = self.tenant_name(&claims, access_table)?;
        // No token of the database has a colon in its name. Request ids and transactions belong to a name, so one
        // person has another name in each tenant.
        let name = match tenant {
            Some(tenant) => format!("jwt@{tenant}:{name}"),
            None => format!("jwt:{name}"),
        };
        let principal = access_table.build_principal(&name, &role_patterns, tenant);
        let expires_s = claims.get("exp").and_then(Value::as_i64).unwrap_or_default();
        let expires_at_us =
            Some(expires_s.saturating_add(LEEWAY_S as i64).saturating_mul(1_000_000));
        Ok(Principal { expires_at_us, ..principal })
    }

    /// The tenant that a token names. A token without a tenant has its roles in the collections of all customers. So it
    /// must say this with `*`, and a claim that the provider has left out is refused.
    fn tenant_name<'a>(
        &self,
        claims: &Map<String, Value>,
        access_table: &'a AccessTable,
    ) -> Result<Option<&'a str>> {
        let claim = &self.tenant_claim;
        if claim.is_empty() {
            return Ok(None);
        }
        let name = match claims.get(claim) {
            Some(Value::String(name)) if name == NO_TENANT => return Ok(None),
            Some(Value::String(name)) => name.clone(),
            Some(Value::Number(id)) => id.to_string(),
            _ => {
                return Err(unauthenticated_error(format!(
                    "the JSON Web Token needs the claim {claim:?}, with the name of one tenant, or with \"{NO_TENANT}\" for none"
                )));
            }
        };
        let Some(tenant) = access_table.tenant(&name) else {
            return Err(unauthenticated_error(format!(
                "the claim {claim:?} of the JSON Web Token names no tenant of this server"
            )));
        };
        // The time of issue has whole seconds, so a token from the second of the removal is accepted.
        let removal_s = tenant.earlier_removal_at.map(|time| time.micros().div_euclid(1_000_000));
        let issued_s = claims.get("iat").and_then(Value::as_f64);
        if issued_s.zip(removal_s).is_some_and(|(issued_s, removal_s)| issued_s < removal_s as f64)
        {
            return Err(unauthenticated_error(
                "the JSON Web Token was issued for an earlier tenant of this name, which has been removed",
            ));
        }
        Ok(Some(&tenant.name))
    }
}

fn describe_error(kind: &ErrorKind) -> String {
    match kind {
        ErrorKind::InvalidSignature => "the signature does not match".to_owned(),
        ErrorKind::ExpiredSignature => "it has expired".to_owned(),
        ErrorKind::ImmatureSignature => "it is not valid yet".to_owned(),
        ErrorKind::InvalidIssuer => "it is from another issuer".to_owned(),
        ErrorKind::InvalidAudience => "it is for another audience".to_owned(),
        ErrorKind::InvalidAlgorithm => "its algorithm is not the configured one".to_owned(),
        ErrorKind::MissingRequiredClaim(claim) => format!("the claim {claim:?} is missing"),
        _ => "it is malformed".to_owned(),
    }
}
