//! Tests of authentication: tokens of the database, web tokens of a provider, and requests without a token.

use std::io::Read;

use blockdb::internals::access::{AccessRequest, AccessResponse, NewToken};
use blockdb::{Code, ConnectOptions, Db, Error, Result, doc};
use ring::rand::SystemRandom;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};

use crate::serving::Served;

fn code(result: Result<Db>) -> Code {
    result.map(drop).unwrap_err().code()
}

#[test]
fn invalid_tokens_are_refused_and_recorded_while_others_are_served() {
    let served = Served::new(|_| {});
    let good = served.token("app", "writer", "*");
    let db = served.connect(&good).unwrap();
    let revoked = served.token("old", "writer", "*");
    served.db.manage_access(&AccessRequest::RevokeToken { name: "old".to_owned() }).unwrap();
    let expired = served.issue(NewToken {
        name: "late".to_owned(),
        roles: vec!["writer".to_owned()],
        expires_in_seconds: Some(0),
        ..NewToken::default()
    });
    let foreign = Served::new(|_| {}).token("app", "writer", "*");
    for token in [&revoked, &expired, &foreign] {
        assert_eq!(code(served.connect(token)), Code::Unauthenticated);
    }
    assert_eq!(code(ConnectOptions::new().connect(&served.url)), Code::Unauthenticated);
    for header in [
        String::new(),
        format!("authorization: Bearer {}\r\n", &good[..40]),
        format!("authorization: Basic {good}\r\n"),
        format!("authorization: Bearer {good}\r\nauthorization: Bearer {good}\r\n"),
        "authorization: Bearer eyJhbGciOiJub25lIn0.e30.\r\n".to_owned(),
    ] {
        let (status, mut rest) = served.ask("GET", "/v1/collections", &header, "");
        let mut text = String::new();
        rest.read_to_string(&mut text).unwrap();
        assert_eq!(status, 401, "{header}");
        assert!(text.contains("www-authenticate: Bearer") && !text.contains(&good[30..]), "{text}");
    }
    db.collection("events").insert(doc! {}).unwrap();
    served.db.manage_access(&AccessRequest::RevokeToken { name: "app".to_owned() }).unwrap();
    let error = db.collection("events").insert(doc! {}).unwrap_err();
    assert_eq!(error.code(), Code::Unauthenticated, "a revocation takes effect at once");
    let events = served.events();
    let refused = |user: &str| {
        let is = |event: &&Value| event["operation"] == "login" && event["outcome"] == "refused";
        events.iter().filter(is).any(|event| event["user"] == user)
    };
    assert!(refused("old") && refused("late"), "{events:?}");
    assert!(events.iter().all(|event| !event.to_string().contains(&good[30..])));
}

#[test]
fn without_a_token_only_health_is_answered() {
    let served = Served::new(|_| {});
    for (path, expected) in [
        ("/health/live", 200),
        ("/health/ready", 200),
        ("/metrics", 401),
        ("/health/cluster", 401),
        ("/openapi.json", 401),
        ("/", 401),
        ("/v1/stats", 401),
    ] {
        let (status, mut rest) = served.ask("GET", path, "", "");
        let mut text = String::new();
        rest.read_to_string(&mut text).unwrap();
        assert_eq!(status, expected, "{path}");
        assert!(!text.contains("disk_space"), "details are for operators: {text}");
    }
    let header =
        |role: &str| format!("authorization: Bearer {}\r\n", served.token(role, role, "*"));
    let reader = header("reader");
    let operator = header("operator");
    assert_eq!(served.ask("GET", "/metrics", &reader, "").0, 403);
    assert_eq!(served.ask("GET", "/metrics", &operator, "").0, 200);
    let mut text = String::new();
    served.ask("GET", "/health/ready", &operator, "").1.read_to_string(&mut text).unwrap();
    assert!(text.contains("disk_space"), "{text}");
}

#[test]
fn the_first_start_writes_the_token_of_an_administrator() {
    let served = Served::new(|_| {});
    let path = served.dir().join("data/global_metadata/admin.token");
    let admin = served.connect(path.to_str().unwrap()).unwrap();
    let new = NewToken {
        name: "app".to_owned(),
        roles: vec!["writer".to_owned()],
        ..NewToken::default()
    };
    let AccessResponse::Issued(issued) =
        admin.manage_access(&AccessRequest::CreateToken(new)).unwrap()
    else {
        panic!("no token");
    };
    let app = served.connect(&issued.token).unwrap();
    let record = app.collection("events").insert(doc! { "n": 2 }).unwrap();
    assert_eq!(record.actor.as_deref(), Some("app"));
    let receipt = app.collection("events").prove(&record.key).unwrap();
    let keys = blockdb::proof::VerifierKeys::parse(&app.verifier_key().unwrap()).unwrap();
    let proven = blockdb::check(&receipt, &keys).unwrap().record;
    assert_eq!(proven.actor.as_deref(), Some("app"), "the receipt proves who wrote the record");
    assert_eq!(
        app.manage_access(&AccessRequest::Tokens {}).unwrap_err().code(),
        Code::PermissionDenied
    );
}

/// Encodes an Ed25519 public key as PEM: the fixed SubjectPublicKeyInfo prefix (RFC 8410), then the key.
fn pem(key: &[u8]) -> String {
    use base64::Engine;
    let mut der = vec![0x30, 0x2a, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 3, 0x21, 0];
    der.extend_from_slice(key);
    let text = base64::engine::general_purpose::STANDARD.encode(der);
    format!("-----BEGIN PUBLIC KEY-----\n{text}\n-----END PUBLIC KEY-----\n")
}

#[test]
fn web_tokens_of_the_configured_provider_are_accepted_and_no_others() {
    use base64::Engine;
    let encode = |text: &[u8]| base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(text);
    let pair = || {
        let pkcs8 = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
        Ed25519KeyPair::from_pkcs8(pkcs8.as_ref()).unwrap()
    };
    let provider = pair();
    let stranger = pair();
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("provider.pem");
    #[allow(clippy::disallowed_methods, reason = "the file of an operator")]
    std::fs::write(&key, pem(provider.public_key().as_ref())).unwrap();
    let served = Served::new(|config| {
        config.auth.jwt_key = key.to_str().unwrap().to_owned();
        config.auth.jwt_algorithm = "EdDSA".to_owned();
        config.auth.jwt_issuer = "https://id.example".to_owned();
        config.auth.jwt_audience = "blockdb".to_owned();
    });
    let sign = |pair: &Ed25519KeyPair, algorithm: &str, claims: &Value| {
        let head = encode(json!({ "alg": algorithm, "typ": "JWT" }).to_string().as_bytes());
        let message = format!("{head}.{}", encode(claims.to_string().as_bytes()));
        let signature = encode(pair.sign(message.as_bytes()).as_ref());
        format!("{message}.{signature}")
    };
    let claims = json!({
        "sub": "ada", "iss": "https://id.example", "aud": "blockdb", "exp": 4_000_000_000_u64,
        "roles": ["writer@events", "somebody-elses-role"],
    });
    let db = served.connect(&sign(&provider, "EdDSA", &claims)).unwrap();
    let record = db.collection("events").insert(doc! {}).unwrap();
    assert_eq!(record.actor.as_deref(), Some("jwt:ada"));
    let other = db.create_collection("other", Default::default()).unwrap_err();
    assert_eq!(other.code(), Code::PermissionDenied);

    let with = |name: &str, value: Value| {
        let mut changed = claims.clone();
        changed[name] = value;
        changed
    };
    for (what, token) in [
        ("a stranger's signature", sign(&stranger, "EdDSA", &claims)),
        ("another algorithm", sign(&provider, "HS256", &claims)),
        ("no algorithm", sign(&provider, "none", &claims)),
        ("expired", sign(&provider, "EdDSA", &with("exp", json!(1_000_000_000)))),
        ("an expiry that is a text", sign(&provider, "EdDSA", &with("exp", json!("4000000000")))),
        ("no expiry", sign(&provider, "EdDSA", &with("exp", Value::Null))),
        ("another issuer", sign(&provider, "EdDSA", &with("iss", json!("https://evil.example")))),
        ("another audience", sign(&provider, "EdDSA", &with("aud", json!("shop")))),
        ("no subject", sign(&provider, "EdDSA", &with("sub", json!("")))),
    ] {
        let refused: Result<Db, Error> = served.connect(&token);
        assert_eq!(code(refused), Code::Unauthenticated, "{what}");
    }
}
