//! Requests for time stamps, and the verification of the responses.

use blockdb::{Code, Error};
use blockdb_audit::timestamp::{TimestampAuthority, TimestampRequest};

use crate::authority::{TestTsa, openssl};

fn request(text: &str) -> TimestampRequest {
    TimestampRequest::new(text, [7; 8]).unwrap()
}

#[test]
fn a_certificate_in_place_of_its_path_is_refused_with_advice() {
    let error =
        TimestampAuthority::from_file("-----BEGIN CERTIFICATE-----\nMIIB").map(drop).unwrap_err();
    assert!(
        error.detail().contains("pass the path") && !error.detail().contains("MIIB"),
        "{error}"
    );
}

#[test]
fn a_time_stamp_confirms_its_text_and_its_time() {
    let tsa = TestTsa::valid();
    let sent_request = request("text\n");
    let token = sent_request
        .verify_response(&tsa.respond(&sent_request.encode().unwrap()), &tsa.root_authority())
        .unwrap();
    let time = tsa.root_authority().verify(&token, "text\n").unwrap();
    let now_us = blockdb::internals::host::Host::real().clock.wall_us();
    assert!((now_us - time.micros()).abs() < 60_000_000, "{time}");
    // The user can also trust the certificate of the signer itself.
    assert_eq!(tsa.authority_from_file("tsa.pem").verify(&token, "text\n").unwrap(), time);
}

#[test]
fn a_time_stamp_of_a_certificate_for_other_purposes_is_refused() {
    let tsa = TestTsa::valid();
    let sent_request = request("text\n");
    let token = sent_request
        .verify_response(&tsa.respond(&sent_request.encode().unwrap()), &tsa.root_authority())
        .unwrap();
    std::fs::write(tsa.0.path().join("token"), token).unwrap();
    for arguments in [
        "ca -batch -notext -config openssl.cnf -extensions other -cert ca.pem -keyfile ca.key -in tsa.csr \
         -subj /CN=other -out other.pem -startdate 20200101000000Z -enddate 20991231235959Z",
        "cms -verify -noverify -binary -inform DER -in token -out info",
        "cms -sign -binary -nodetach -cades -md sha256 -econtent_type 1.2.840.113549.1.9.16.1.4 -in info \
         -signer other.pem -inkey tsa.key -outform DER -out forged",
    ] {
        openssl(tsa.0.path(), arguments);
    }
    let forged = std::fs::read(tsa.0.path().join("forged")).unwrap();
    for trusted in ["ca.pem", "other.pem"] {
        let error = tsa.authority_from_file(trusted).verify(&forged, "text\n").unwrap_err();
        assert!(error.detail().contains("is not for time stamps"), "{error}");
    }
}

#[test]
fn a_wrong_expired_or_foreign_time_stamp_is_refused_with_its_cause() {
    let tsa = TestTsa::valid();
    let foreign = TestTsa::valid();
    let expired = TestTsa::new("20200101000000Z", "20210101000000Z");
    let sent_request = request("text\n");
    let other_request = TimestampRequest::new("text\n", [8; 8]).unwrap();
    let body = sent_request.encode().unwrap();
    let response = tsa.respond(&body);
    let token = sent_request.verify_response(&response, &tsa.root_authority()).unwrap();
    let error_detail = |result: Result<(), Error>| {
        let error = result.unwrap_err();
        assert_eq!(error.code(), Code::IntegrityViolation, "{error}");
        error.detail().to_owned()
    };
    let response_error = |sent_request: &TimestampRequest, response: &[u8], tsa: &TestTsa| {
        error_detail(sent_request.verify_response(response, &tsa.root_authority()).map(drop))
    };
    let token_error =
        |token: &[u8], text| error_detail(tsa.root_authority().verify(token, text).map(drop));
    assert!(
        response_error(&sent_request, &expired.respond(&body), &expired)
            .contains("was not valid at that time")
    );
    assert!(response_error(&sent_request, &response, &foreign).contains("authority"));
    assert!(response_error(&other_request, &response, &tsa).contains("another request"));
    assert!(token_error(&token, "other\n").contains("another checkpoint"));
    // Some bytes are not signed, such as versions. They have no effect on the result.
    let time = tsa.root_authority().verify(&token, "text\n").unwrap();
    let mut refused_count = 0;
    for offset in 0..token.len() {
        let mut changed = token.clone();
        changed[offset] ^= 1;
        match tsa.root_authority().verify(&changed, "text\n") {
            Ok(found) => assert_eq!(found, time, "byte {offset}"),
            Err(_) => refused_count += 1,
        }
    }
    assert!(refused_count > token.len() * 3 / 4, "{refused_count} of {}", token.len());
}
