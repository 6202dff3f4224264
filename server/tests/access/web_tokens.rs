//! JSON Web Tokens of an identity provider.

use base64::Engine;
use blockdb::internals::access::{AccessRequest, NewTenant};
use blockdb::{Code, Reason, doc};
use blockdb_server::Config;
use ring::rand::SystemRandom;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};

use crate::serving::TestServer;

/// Encodes an Ed25519 public key as PEM: the fixed SubjectPublicKeyInfo prefix (RFC 8410), then the key.
fn pem(key: &[u8]) -> String {
    use base64::Engine;
    let mut der = vec![0x30, 0x2a, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 3, 0x21, 0];
    der.extend_from_slice(key);
    let text = base64::engine::general_purpose::STANDARD.encode(der);
    format!("-----BEGIN PUBLIC KEY-----\n{text}\n-----END PUBLIC KEY-----\n")
}

struct Provider {
    key_pair: Ed25519KeyPair,
    dir: tempfile::TempDir,
}

impl Provider {
    fn new() -> Provider {
        let pkcs8 = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
        let key_pair = Ed25519KeyPair::from_pkcs8(pkcs8.as_ref()).unwrap();
        Provider { key_pair, dir: tempfile::tempdir().unwrap() }
    }

    fn start_server(&self, tenant_claim: &str) -> TestServer {
        let key_path = self.dir.path().join("provider.pem");
        #[allow(clippy::disallowed_methods, reason = "the file of an operator")]
        std::fs::write(&key_path, pem(self.key_pair.public_key().as_ref())).unwrap();
        TestServer::with_auth(|config| {
            config.auth.jwt_key = key_path.to_str().unwrap().to_owned();
            config.auth.jwt_algorithm = "EdDSA".to_owned();
            config.auth.jwt_issuer = "https://id.example".to_owned();
            config.auth.jwt_audience = "blockdb".to_owned();
            config.auth.jwt_tenant_claim = tenant_claim.to_owned();
        })
    }

    fn sign(&self, algorithm: &str, claims: &Value) -> String {
        let encode = |text: &[u8]| base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(text);
        let header = encode(json!({ "alg": algorithm, "typ": "JWT" }).to_string().as_bytes());
        let message = format!("{header}.{}", encode(claims.to_string().as_bytes()));
        format!("{message}.{}", encode(self.key_pair.sign(message.as_bytes()).as_ref()))
    }
}

#[test]
fn web_tokens_of_the_configured_provider_are_accepted_and_no_others() {
    let provider = Provider::new();
    let server = provider.start_server("");
    let claims = json!({
        "sub": "ada", "iss": "https://id.example", "aud": "blockdb", "exp": 4_000_000_000_u64,
        "roles": ["writer@events", "role-of-another-application"],
    });
    let db = server.connect_with_token(&provider.sign("EdDSA", &claims)).unwrap();
    let record = db.collection("events").insert(doc! {}).unwrap();
    assert_eq!(record.actor.as_deref(), Some("jwt:ada"));
    let error = db.create_collection("other", Default::default()).unwrap_err();
    assert_eq!(error.code(), Code::PermissionDenied);

    let claims_with = |name: &str, value: Value| {
        let mut changed = claims.clone();
        changed[name] = value;
        changed
    };
    let with_fraction = claims_with("exp", json!(4_000_000_000.5));
    server.connect_with_token(&provider.sign("EdDSA", &with_fraction)).unwrap();
    let mut of_cognito = claims_with("client_id", json!("blockdb"));
    of_cognito.as_object_mut().unwrap().remove("aud");
    server.connect_with_token(&provider.sign("EdDSA", &of_cognito)).unwrap();
    of_cognito["client_id"] = json!("shop");
    for (case, token) in [
        ("another client", provider.sign("EdDSA", &of_cognito)),
        ("no audience", provider.sign("EdDSA", &claims_with("aud", Value::Null))),
        ("a stranger's signature", Provider::new().sign("EdDSA", &claims)),
        ("another algorithm", provider.sign("HS256", &claims)),
        ("no algorithm", provider.sign("none", &claims)),
        ("expired", provider.sign("EdDSA", &claims_with("exp", json!(1_000_000_000)))),
        (
            "an expiry that is a text",
            provider.sign("EdDSA", &claims_with("exp", json!("4000000000"))),
        ),
        ("no expiry", provider.sign("EdDSA", &claims_with("exp", Value::Null))),
        (
            "another issuer",
            provider.sign("EdDSA", &claims_with("iss", json!("https://evil.example"))),
        ),
        ("another audience", provider.sign("EdDSA", &claims_with("aud", json!("shop")))),
        ("no subject", provider.sign("EdDSA", &claims_with("sub", json!("")))),
    ] {
        let result = server.connect_with_token(&token);
        assert_eq!(result.map(drop).unwrap_err().code(), Code::Unauthenticated, "{case}");
    }
}

#[test]
fn a_claim_puts_a_web_token_into_a_tenant_and_it_ends_with_the_tenant() {
    let provider = Provider::new();
    let server = provider.start_server("org");
    let set_tenant = || {
        let tenant = NewTenant {
            name: "acme".to_owned(),
            records_max: Some(Some(2)),
            take_over: true,
            ..Default::default()
        };
        server.db.manage_access(&AccessRequest::SetTenant(tenant)).unwrap();
    };
    let connect = |tenant: Value| {
        let claims = json!({
            "sub": "ada", "iss": "https://id.example", "aud": "blockdb", "roles": ["writer"], "org": tenant,
            "iat": 1_700_000_000, "exp": 4_000_000_000_u64,
        });
        server.connect_with_token(&provider.sign("EdDSA", &claims))
    };
    set_tenant();
    let db = connect(json!("acme")).unwrap();
    assert_eq!(db.collection("events").count().unwrap_err().code(), Code::PermissionDenied);
    let events = db.create_collection("acme.events", Default::default()).unwrap();
    let error = events.insert_many((0..3).map(|n| doc! { "n": n })).unwrap_err();
    assert_eq!(error.reason(), Some(Reason::TenantFull));
    assert!(
        server
            .audit_events()
            .iter()
            .any(|it| it["user"] == "jwt@acme:ada" && it["tenant"] == "acme")
    );

    assert_eq!(connect(json!("*")).unwrap().collection("events").count().unwrap(), 1);
    for tenant in [json!(["acme"]), json!({ "acme": { "id": "17" } })] {
        assert_eq!(connect(tenant).unwrap().collections("").unwrap()[0].name, "acme.events");
    }
    // A user may be able to found an organisation with the name `*`.
    let ambiguous = [json!([]), json!(["acme", "globex"]), json!(["*"]), json!({ "*": {} })];
    for tenant in [Value::Null, json!(""), json!("globex")].into_iter().chain(ambiguous) {
        let error = connect(tenant.clone()).map(drop).unwrap_err();
        assert_eq!(error.code(), Code::Unauthenticated, "{tenant}");
    }

    server.db.manage_access(&AccessRequest::RemoveTenant { name: "acme".to_owned() }).unwrap();
    set_tenant();
    let error = events.count().unwrap_err();
    assert!(error.detail().contains("an earlier tenant of this name"), "{error}");
}

/// Keycloak 26.7.3 has issued these keys and this token after the steps of the manual, with a lifetime of 60 years.
#[test]
fn the_recipe_of_the_manual_accepts_a_token_of_keycloak() {
    let manual = include_str!("../../../docs/operate/identity-providers.md");
    let recipe = manual.split("```toml").nth(1).and_then(|it| it.split("```").next()).unwrap();
    let server = TestServer::with_auth(|config| {
        config.auth = toml::from_str::<Config>(recipe).unwrap().auth;
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/access/keycloak");
        config.auth.jwt_key = format!("{folder}/{}", config.auth.jwt_key);
    });
    let tenant = NewTenant { name: "acme".to_owned(), ..Default::default() };
    server.db.manage_access(&AccessRequest::SetTenant(tenant)).unwrap();

    let db = server.connect_with_token(include_str!("keycloak/token.txt").trim()).unwrap();
    let events = db.create_collection("acme.events", Default::default()).unwrap();
    assert!(events.insert(doc! {}).unwrap().actor.unwrap().starts_with("jwt@acme:"));
    assert_eq!(db.collection("events").count().unwrap_err().code(), Code::PermissionDenied);
}
