//! The forms of time stamps that authorities send. OpenSSL makes and confirms them.

use blockdb::{Code, Result};
use blockdb_audit::timestamp::TimestampRequest;
use der::asn1::Any;
use der::{Decode, Encode, Reader, SliceReader, Tag, TagNumber, Tagged};

use crate::authority::{Tsa, answer_with, openssl};

const TEXT: &str = "text\n";
const LONG_VALIDITY: (&str, &str) = ("20200101000000Z", "20991231235959Z");
const RSA: &str = "-newkey rsa:2048 -nodes";
/// The path to the `SignedData` in a token.
const SIGNED_DATA_PATH: [usize; 2] = [1, 0];

fn curve(name: &str) -> String {
    format!("-newkey ec -pkeyopt ec_paramgen_curve:{name} -nodes")
}

fn request() -> TimestampRequest {
    TimestampRequest::new(TEXT, [7; 8]).unwrap()
}

fn response(tsa: &Tsa) -> Vec<u8> {
    tsa.answer(&request().encode().unwrap())
}

fn token(tsa: &Tsa) -> Result<Vec<u8>> {
    request().verify_response(&response(tsa), &tsa.certificate())
}

/// The token is accepted, but not with another signature.
#[track_caller]
fn check(tsa: &Tsa, mut token: Vec<u8>) {
    tsa.certificate().verify(&token, TEXT).unwrap();
    *token.last_mut().unwrap() ^= 1;
    assert_eq!(
        tsa.certificate().verify(&token, TEXT).unwrap_err().code(),
        Code::IntegrityViolation
    );
}

/// Changes the members of the value at `path`.
fn edit(outer: &Any, path: &[usize], change: &mut dyn FnMut(&mut Vec<Any>)) -> Any {
    let mut reader = SliceReader::new(outer.value()).unwrap();
    let mut members = Vec::<Any>::new();
    while !reader.is_finished() {
        members.push(reader.decode().unwrap());
    }
    match path.split_first() {
        Some((at, rest)) => members[*at] = edit(&members[*at], rest, change),
        None => change(&mut members),
    }
    Any::new(outer.tag(), members.iter().flat_map(|it| it.to_der().unwrap()).collect::<Vec<u8>>())
        .unwrap()
}

fn edited(token: &[u8], path: &[usize], mut change: impl FnMut(&mut Vec<Any>)) -> Vec<u8> {
    edit(&Any::from_der(token).unwrap(), &[&SIGNED_DATA_PATH, path].concat(), &mut change)
        .to_der()
        .unwrap()
}

#[test]
fn each_curve_is_accepted_with_each_hash_in_tokens_and_certificates() {
    for name in ["P-256", "P-384", "P-521", "brainpoolP256r1", "brainpoolP384r1"] {
        for digest in ["sha256", "sha384", "sha512"] {
            println!("{name} {digest}");
            let tsa = Tsa::with(&curve(name), digest, "", LONG_VALIDITY);
            check(&tsa, token(&tsa).unwrap());
            openssl(tsa.0.path(), "ts -verify -queryfile request -in answer -CAfile ca.pem");
        }
    }
}

#[test]
fn rsa_is_accepted_with_both_paddings() {
    let tsa = Tsa::with(RSA, "sha512", "", LONG_VALIDITY);
    check(&tsa, token(&tsa).unwrap());
    let pss = |tsa: &Tsa, digest: &str, salt: u32| {
        let options =
            format!("-md {digest} -keyopt rsa_padding_mode:pss -keyopt rsa_pss_saltlen:{salt}");
        tsa.sign_again(&response(&Tsa::sound()), &options, |_| {})
    };
    check(&tsa, pss(&tsa, "sha256", 32));
    check(&tsa, pss(&tsa, "sha512", 64));
    let error = tsa.certificate().verify(&pss(&tsa, "sha256", 20), TEXT).unwrap_err();
    assert_eq!(error.code(), Code::Unsupported, "{error}");

    let parameters = "-pkeyopt rsa_pss_keygen_md:sha256 -pkeyopt rsa_pss_keygen_mgf1_md:sha256 \
                      -pkeyopt rsa_pss_keygen_saltlen:32";
    let tsa =
        Tsa::with(&format!("-newkey rsa-pss {parameters} -nodes"), "sha256", "", LONG_VALIDITY);
    check(&tsa, pss(&tsa, "sha256", 32));
}

#[test]
fn an_algorithm_that_is_not_supported_is_not_called_a_wrong_signature() {
    for (key, digest) in [
        (curve("secp256k1"), "sha256"),
        (curve("P-256"), "sha224"),
        (RSA.replace("2048", "1024"), "sha256"),
    ] {
        let error = token(&Tsa::with(&key, digest, "", LONG_VALIDITY)).unwrap_err();
        assert_eq!(error.code(), Code::Unsupported, "{key} {digest}: {error}");
    }
}

#[test]
fn a_critical_policy_is_accepted_but_no_unknown_critical_extension() {
    // Its certificate must be older than the token.
    let other = Tsa::sound();
    let tsa = Tsa::with(
        &curve("P-256"),
        "sha256",
        "certificatePolicies = critical, 1.2.3.4",
        LONG_VALIDITY,
    );
    let accepted = token(&tsa).unwrap();
    openssl(tsa.0.path(), "ts -verify -queryfile request -in answer -CAfile ca.pem");
    let other = other.certificate().verify(&accepted, TEXT).unwrap_err();
    assert!(other.detail().contains("another authority"), "{other}");
    check(&tsa, accepted);

    let tsa = Tsa::with(&curve("P-256"), "sha256", "1.2.3.4 = critical, ASN1:NULL", LONG_VALIDITY);
    assert_eq!(token(&tsa).unwrap_err().code(), Code::Unsupported);
}

#[test]
fn repeated_certificates_attribute_certificates_and_unsorted_attributes_are_accepted() {
    let tsa = Tsa::sound();
    let token = token(&tsa).unwrap();
    check(&tsa, edited(&token, &[3], |all| all.push(all[0].clone())));
    let attribute_certificate = Tag::ContextSpecific { constructed: true, number: TagNumber::N1 };
    check(
        &tsa,
        edited(&token, &[3], |all| all.push(Any::new(attribute_certificate, [5, 0]).unwrap())),
    );

    // The signature is for the sorted attributes.
    let unsorted = edited(&token, &[4, 0, 3], |attributes| attributes.reverse());
    check(&tsa, unsorted.clone());
    // It is for the attributes as they are sent.
    let folder = tsa.0.path();
    let signed_as_sent = edited(&unsorted, &[4, 0], |signer| {
        let attributes = Any::new(Tag::Set, signer[3].value()).unwrap();
        std::fs::write(folder.join("attributes"), attributes.to_der().unwrap()).unwrap();
        openssl(folder, "dgst -sha256 -sign tsa.key -out signature attributes");
        signer[5] =
            Any::new(Tag::OctetString, std::fs::read(folder.join("signature")).unwrap()).unwrap();
    });
    std::fs::write(folder.join("token"), &signed_as_sent).unwrap();
    openssl(folder, "ts -verify -queryfile request -token_in -in token -CAfile ca.pem");
    check(&tsa, signed_as_sent);
}

#[test]
fn a_token_counts_only_with_a_status_that_grants_it_and_a_refusal_is_a_sentence() {
    let tsa = Tsa::sound();
    let token = token(&tsa).unwrap();
    for status in 0..=5 {
        let read = request().verify_response(&answer_with(status, &token), &tsa.certificate());
        assert_eq!(read.is_ok(), status <= 1, "{status}");
    }
    openssl(tsa.0.path(), "ts -query -data ca.pem -sha512 -out other");
    let refusal = tsa.answer(&std::fs::read(tsa.0.path().join("other")).unwrap());
    let error = request().verify_response(&refusal, &tsa.certificate()).unwrap_err();
    let begin = "the authority refuses the request with the status 2: \"";
    let end = "it does not accept the algorithm";
    assert!(error.detail().starts_with(begin) && error.detail().ends_with(end), "{error}");
}
