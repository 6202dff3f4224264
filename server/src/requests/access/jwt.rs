//! JSON Web Tokens of an identity provider (RFC 7519). The algorithm, the issuer and the audience are fixed by the
//! configuration, and a token without an expiry is refused.

use blockdb::unstable::access::{AccessTable, CollectionPattern, Principal};
use blockdb::{Code, Error, Result};
use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, Validation, decode};
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents,
    UnparsedPublicKey, VerificationAlgorithm,
};
use serde::Deserialize;
use serde_json::Value;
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
    key: PublicKey,
}

enum PublicKey {
    Encoded(UnparsedPublicKey<Vec<u8>>),
    /// As a JSON Web Key has it.
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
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
    let key = match key.kind() {
        DecodingKeyKind::RsaModulusExponent { n, e } => {
            PublicKey::Rsa(RsaPublicKeyComponents { n: n.clone(), e: e.clone() })
        }
        _ => PublicKey::Encoded(UnparsedPublicKey::new(scheme, key.try_get_as_bytes()?.to_vec())),
    };
    Ok(Box::new(RingVerifier { algorithm: *algorithm, key }))
}

impl Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        let result = match &self.key {
            PublicKey::Encoded(key) => key.verify(message, signature),
            PublicKey::Rsa(key) => key.verify(&RSA_PKCS1_2048_8192_SHA256, message, signature),
        };
        result.map_err(|_| signature::Error::new())
    }
}

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

type KeyParser = fn(&[u8]) -> jsonwebtoken::errors::Result<DecodingKey>;

/// Returns the keys of a text with one PEM block for each, or none if a block is invalid.
fn parse_pem_keys(text: &str, parse_key: KeyParser) -> Vec<DecodingKey> {
    let block_starts: Vec<_> = text.match_indices(PEM_BEGIN).map(|(offset, _)| offset).collect();
    let block_ends = block_starts.iter().skip(1).copied().chain([text.len()]);
    let blocks = block_starts.iter().zip(block_ends);
    let keys = blocks.map(|(begin, end)| parse_key(&text.as_bytes()[*begin..end]));
    keys.collect::<Result<_, _>>().unwrap_or_default()
}

/// A JSON Web Key Set (RFC 7517, section 5). Its readers must ignore the keys that they do not understand.
#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Value>,
}

impl KeySet {
    /// The keys for signatures with `algorithm`. Providers publish their keys for encryption in the same set.
    fn signing_keys(self, algorithm: Algorithm) -> Vec<DecodingKey> {
        let name = serde_json::json!(algorithm);
        let curve = match algorithm {
            Algorithm::ES256 => Value::from("P-256"),
            Algorithm::EdDSA => Value::from("Ed25519"),
            _ => Value::Null,
        };
        let is_suitable = |key: &Value| {
            key.get("use").is_none_or(|purpose| purpose == "sig")
                && key.get("alg").is_none_or(|key_algorithm| *key_algorithm == name)
                && key["crv"] == curve
                && key["kty"] != "oct"
        };
        let keys = self.keys.into_iter().filter(is_suitable);
        keys.filter_map(|key| DecodingKey::from_jwk(&serde_json::from_value(key).ok()?).ok())
            .collect()
    }
}

/// Returns the claim that a setting names: by its name, or else by a JSON pointer (RFC 6901) or by a path with dots. The name
/// comes first, because many providers use URLs as names.
fn find_claim<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    claims.get(name).or_else(|| match name.starts_with('/') {
        true => claims.pointer(name),
        false => name.split('.').try_fold(claims, Value::get),
    })
}

/// Accepts the tokens of one provider.
#[derive(Debug)]
pub struct JwtAuthenticator {
    /// All keys are accepted, so that the provider can change its key.
    keys: Vec<DecodingKey>,
    validation: Validation,
    audience: String,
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
        let file = blockdb::unstable::text::decode_pem(&read_file("auth.jwt_key", jwt_key)?);
        let (algorithm, parse_key): (_, KeyParser) = match jwt_algorithm.as_str() {
            "EdDSA" => (Algorithm::EdDSA, DecodingKey::from_ed_pem),
            "ES256" => (Algorithm::ES256, DecodingKey::from_ec_pem),
            "RS256" => (Algorithm::RS256, DecodingKey::from_rsa_pem),
            other => {
                let detail = format!("auth.jwt_algorithm {other:?}: use EdDSA, ES256 or RS256");
                return Err(Error::invalid(detail));
            }
        };
        let text = String::from_utf8_lossy(&file);
        let keys = match serde_json::from_str::<KeySet>(&text) {
            Ok(key_set) => key_set.signing_keys(algorithm),
            Err(_) => parse_pem_keys(&text, parse_key),
        };
        if keys.is_empty() {
            return Err(Error::invalid(format!(
                "auth.jwt_key: {jwt_key} must contain public keys for {jwt_algorithm} in PEM and nothing else, or as a JSON Web Key Set"
            )));
        }
        // An error means that it is installed already.
        let _ = PROVIDER.install_default();
        let mut validation = Validation::new(algorithm);
        validation.leeway = LEEWAY_S;
        validation.validate_nbf = true;
        validation.set_issuer(&[jwt_issuer]);
        validation.validate_aud = false;
        validation.set_required_spec_claims(&["exp", "iss", "sub"]);
        Ok(Some(JwtAuthenticator {
            keys,
            validation,
            audience: jwt_audience.clone(),
            roles_claim: settings.jwt_roles_claim.clone(),
            tenant_claim: settings.jwt_tenant_claim.clone(),
        }))
    }

    /// The principal of a token. Its roles are in a claim: `writer` in all collections, `writer@acme.*` in some.
    pub fn authenticate(&self, token: &str, access_table: &AccessTable) -> Result<Principal> {
        let decode_with = |key| decode::<Value>(token, key, &self.validation);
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
        // Access tokens of Amazon Cognito name their application only as `client_id`.
        let has_audience = match claims.get("aud") {
            Some(audience) => {
                audience == &self.audience
                    || audience
                        .as_array()
                        .is_some_and(|it| it.iter().any(|it| it == &self.audience))
            }
            None => claims["client_id"] == self.audience,
        };
        if !has_audience {
            return Err(unauthenticated_error(
                "the JSON Web Token is not for the audience auth.jwt_audience",
            ));
        }
        let name = claims.get("sub").and_then(Value::as_str).filter(|name| !name.is_empty());
        let name =
            name.ok_or_else(|| unauthenticated_error("the JSON Web Token has no subject"))?;
        if name.len() > 256 {
            return Err(unauthenticated_error(
                "the subject of the JSON Web Token is longer than 256 bytes",
            ));
        }
        // The roles are a list, or a text with spaces or commas between them.
        let roles = match find_claim(&claims, &self.roles_claim) {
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
        // A time can have a fraction (RFC 7519, section 2).
        let expires_s = claims.get("exp").and_then(Value::as_f64).unwrap_or_default();
        let expires_at_us = Some(((expires_s + LEEWAY_S as f64) * 1e6) as i64);
        Ok(Principal { expires_at_us, ..principal })
    }

    /// The tenant that a token names. A token without a tenant has its roles in the collections of all customers. So it
    /// must say this with `*`, and a claim that the provider has left out is refused.
    fn tenant_name<'a>(
        &self,
        claims: &Value,
        access_table: &'a AccessTable,
    ) -> Result<Option<&'a str>> {
        let claim = &self.tenant_claim;
        if claim.is_empty() {
            return Ok(None);
        }
        // Providers list the organisations of a person, or have an object with a field for each.
        let value = match find_claim(claims, claim) {
            Some(value) if value == NO_TENANT => return Ok(None),
            Some(Value::Array(list)) if list.len() == 1 => list.first().cloned(),
            Some(Value::Object(fields)) if fields.len() == 1 => {
                fields.keys().next().cloned().map(Value::from)
            }
            value => value.cloned(),
        };
        let name = match value {
            Some(Value::String(name)) => name,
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
        ErrorKind::InvalidAlgorithm => "its algorithm is not the configured one".to_owned(),
        ErrorKind::MissingRequiredClaim(claim) => format!("the claim {claim:?} is missing"),
        _ => "it is malformed".to_owned(),
    }
}
