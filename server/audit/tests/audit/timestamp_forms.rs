//! The forms of time stamps that authorities send. OpenSSL makes and confirms them.

use blockdb::{Code, Result};
use blockdb_audit::timestamp::TimestampRequest;
use der::asn1::Any;
use der::{Decode, Encode, Reader, SliceReader, Tag, TagNumber, Tagged};

use crate::authority::{TestTsa, openssl, response_with_status};

const STAMPED_TEXT: &str = "text\n";
const LONG_VALIDITY: (&str, &str) = ("20200101000000Z", "20991231235959Z");
const RSA_KEY_OPTIONS: &str = "-newkey rsa:2048 -nodes";
/// The path to the `SignedData` in a token.
const SIGNED_DATA_PATH: [usize; 2] = [1, 0];

fn ec_key_options(name: &str) -> String {
    format!("-newkey ec -pkeyopt ec_paramgen_curve:{name} -nodes")
}

fn request() -> TimestampRequest {
    TimestampRequest::new(STAMPED_TEXT, [7; 8]).unwrap()
}

fn response(tsa: &TestTsa) -> Vec<u8> {
    tsa.respond(&request().encode().unwrap())
}

fn verified_token(tsa: &TestTsa) -> Result<Vec<u8>> {
    request().verify_response(&response(tsa), &tsa.root_authority())
}

/// The token is accepted, but not with another signature.
#[track_caller]
fn assert_accepted_unless_tampered(tsa: &TestTsa, mut token: Vec<u8>) {
    tsa.root_authority().verify(&token, STAMPED_TEXT).unwrap();
    *token.last_mut().unwrap() ^= 1;
    assert_eq!(
        tsa.root_authority().verify(&token, STAMPED_TEXT).unwrap_err().code(),
        Code::IntegrityViolation
    );
}

/// Changes the members of the value at `path`.
fn edit_der(outer: &Any, path: &[usize], change: &mut dyn FnMut(&mut Vec<Any>)) -> Any {
    let mut reader = SliceReader::new(outer.value()).unwrap();
    let mut members = Vec::<Any>::new();
    while !reader.is_finished() {
        members.push(reader.decode().unwrap());
    }
    match path.split_first() {
        Some((index, rest)) => members[*index] = edit_der(&members[*index], rest, change),
        None => change(&mut members),
    }
    Any::new(outer.tag(), members.iter().flat_map(|it| it.to_der().unwrap()).collect::<Vec<u8>>())
        .unwrap()
}

fn edit_signed_data(
    token: &[u8],
    path: &[usize],
    mut change: impl FnMut(&mut Vec<Any>),
) -> Vec<u8> {
    edit_der(&Any::from_der(token).unwrap(), &[&SIGNED_DATA_PATH, path].concat(), &mut change)
        .to_der()
        .unwrap()
}

#[test]
fn each_curve_is_accepted_with_each_hash_in_tokens_and_certificates() {
    for name in ["P-256", "P-384", "P-521", "brainpoolP256r1", "brainpoolP384r1"] {
        for digest in ["sha256", "sha384", "sha512"] {
            println!("{name} {digest}");
            // The arguments after the digest are further extensions of the certificate, and its validity.
            let tsa = TestTsa::with_key_options(&ec_key_options(name), digest, "", LONG_VALIDITY);
            assert_accepted_unless_tampered(&tsa, verified_token(&tsa).unwrap());
            openssl(tsa.0.path(), "ts -verify -queryfile request -in answer -CAfile ca.pem");
        }
    }
}

#[test]
fn rsa_is_accepted_with_both_paddings() {
    let tsa = TestTsa::with_key_options(RSA_KEY_OPTIONS, "sha512", "", LONG_VALIDITY);
    assert_accepted_unless_tampered(&tsa, verified_token(&tsa).unwrap());
    let sign_with_pss = |tsa: &TestTsa, digest: &str, salt_bytes: u32| {
        let options = format!(
            "-md {digest} -keyopt rsa_padding_mode:pss -keyopt rsa_pss_saltlen:{salt_bytes}"
        );
        tsa.sign_again(&response(&TestTsa::valid()), &options, |_| {})
    };
    assert_accepted_unless_tampered(&tsa, sign_with_pss(&tsa, "sha256", 32));
    assert_accepted_unless_tampered(&tsa, sign_with_pss(&tsa, "sha512", 64));
    let error =
        tsa.root_authority().verify(&sign_with_pss(&tsa, "sha256", 20), STAMPED_TEXT).unwrap_err();
    assert_eq!(error.code(), Code::Unsupported, "{error}");

    let parameters = "-pkeyopt rsa_pss_keygen_md:sha256 -pkeyopt rsa_pss_keygen_mgf1_md:sha256 \
                      -pkeyopt rsa_pss_keygen_saltlen:32";
    let tsa = TestTsa::with_key_options(
        &format!("-newkey rsa-pss {parameters} -nodes"),
        "sha256",
        "",
        LONG_VALIDITY,
    );
    assert_accepted_unless_tampered(&tsa, sign_with_pss(&tsa, "sha256", 32));
}

#[test]
fn an_algorithm_that_is_not_supported_is_not_called_a_wrong_signature() {
    for (key, digest) in [
        (ec_key_options("secp256k1"), "sha256"),
        (ec_key_options("P-256"), "sha224"),
        (RSA_KEY_OPTIONS.replace("2048", "1024"), "sha256"),
    ] {
        let error = verified_token(&TestTsa::with_key_options(&key, digest, "", LONG_VALIDITY))
            .unwrap_err();
        assert_eq!(error.code(), Code::Unsupported, "{key} {digest}: {error}");
    }
}

#[test]
fn a_critical_policy_is_accepted_but_no_unknown_critical_extension() {
    // Its certificate must be older than the token.
    let other_tsa = TestTsa::valid();
    let tsa = TestTsa::with_key_options(
        &ec_key_options("P-256"),
        "sha256",
        "certificatePolicies = critical, 1.2.3.4",
        LONG_VALIDITY,
    );
    let accepted = verified_token(&tsa).unwrap();
    openssl(tsa.0.path(), "ts -verify -queryfile request -in answer -CAfile ca.pem");
    let other = other_tsa.root_authority().verify(&accepted, STAMPED_TEXT).unwrap_err();
    assert!(other.detail().contains("another authority"), "{other}");
    assert_accepted_unless_tampered(&tsa, accepted);

    let tsa = TestTsa::with_key_options(
        &ec_key_options("P-256"),
        "sha256",
        "1.2.3.4 = critical, ASN1:NULL",
        LONG_VALIDITY,
    );
    assert_eq!(verified_token(&tsa).unwrap_err().code(), Code::Unsupported);
}

#[test]
fn repeated_certificates_attribute_certificates_and_unsorted_attributes_are_accepted() {
    let tsa = TestTsa::valid();
    let token = verified_token(&tsa).unwrap();
    assert_accepted_unless_tampered(
        &tsa,
        // Member 3 of `SignedData` has the certificates, and member 4 the signers.
        edit_signed_data(&token, &[3], |certificates| certificates.push(certificates[0].clone())),
    );
    let attribute_certificate = Tag::ContextSpecific { constructed: true, number: TagNumber::N1 };
    assert_accepted_unless_tampered(
        &tsa,
        edit_signed_data(&token, &[3], |certificates| {
            certificates.push(Any::new(attribute_certificate, [5, 0]).unwrap())
        }),
    );

    // The signature is for the sorted attributes.
    let unsorted = edit_signed_data(&token, &[4, 0, 3], |attributes| attributes.reverse());
    assert_accepted_unless_tampered(&tsa, unsorted.clone());
    // It is for the attributes as they are sent.
    let folder = tsa.0.path();
    let signed_as_sent = edit_signed_data(&unsorted, &[4, 0], |signer| {
        let attributes = Any::new(Tag::Set, signer[3].value()).unwrap();
        std::fs::write(folder.join("attributes"), attributes.to_der().unwrap()).unwrap();
        openssl(folder, "dgst -sha256 -sign tsa.key -out signature attributes");
        signer[5] =
            Any::new(Tag::OctetString, std::fs::read(folder.join("signature")).unwrap()).unwrap();
    });
    std::fs::write(folder.join("token"), &signed_as_sent).unwrap();
    openssl(folder, "ts -verify -queryfile request -token_in -in token -CAfile ca.pem");
    assert_accepted_unless_tampered(&tsa, signed_as_sent);
}

#[test]
fn a_token_counts_only_with_a_status_that_grants_it_and_a_refusal_is_a_sentence() {
    let tsa = TestTsa::valid();
    let token = verified_token(&tsa).unwrap();
    for status in 0..=5 {
        let result =
            request().verify_response(&response_with_status(status, &token), &tsa.root_authority());
        assert_eq!(result.is_ok(), status <= 1, "{status}");
    }
    openssl(tsa.0.path(), "ts -query -data ca.pem -sha512 -out other");
    let refusal = tsa.respond(&std::fs::read(tsa.0.path().join("other")).unwrap());
    let error = request().verify_response(&refusal, &tsa.root_authority()).unwrap_err();
    let expected_prefix = "the authority refuses the request with the status 2: \"";
    let expected_suffix = "it does not accept the algorithm";
    assert!(
        error.detail().starts_with(expected_prefix) && error.detail().ends_with(expected_suffix),
        "{error}"
    );
}
