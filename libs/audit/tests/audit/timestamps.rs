//! Requests for time stamps, and the verification of the responses.

use blockdb::{Code, Error};
use blockdb_audit::timestamp::{Authority, TimestampRequest};

use crate::authority::{Tsa, openssl};

fn request(text: &str) -> TimestampRequest {
    TimestampRequest::new(text, [7; 8]).unwrap()
}

#[test]
fn a_certificate_in_place_of_its_path_is_refused_with_advice() {
    let error = Authority::from_file("-----BEGIN CERTIFICATE-----\nMIIB").map(drop).unwrap_err();
    assert!(
        error.detail().contains("pass the path") && !error.detail().contains("MIIB"),
        "{error}"
    );
}

#[test]
fn a_time_stamp_confirms_its_text_and_its_time() {
    let tsa = Tsa::sound();
    let sent_request = request("text\n");
    let token = sent_request
        .verify_response(&tsa.answer(&sent_request.encode().unwrap()), &tsa.certificate())
        .unwrap();
    let time = tsa.certificate().verify(&token, "text\n").unwrap();
    let now_us = blockdb::internals::host::Host::real().clock.wall_us();
    assert!((now_us - time.micros()).abs() < 60_000_000, "{time}");
    // The user can also trust the certificate of the signer itself.
    assert_eq!(tsa.trusted("tsa.pem").verify(&token, "text\n").unwrap(), time);
}

#[test]
fn a_time_stamp_of_a_certificate_for_other_purposes_is_refused() {
    let tsa = Tsa::sound();
    let sent_request = request("text\n");
    let token = sent_request
        .verify_response(&tsa.answer(&sent_request.encode().unwrap()), &tsa.certificate())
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
        let error = tsa.trusted(trusted).verify(&forged, "text\n").unwrap_err();
        assert!(error.detail().contains("is not for time stamps"), "{error}");
    }
}

#[test]
fn a_wrong_expired_or_foreign_time_stamp_is_refused_with_its_cause() {
    let tsa = Tsa::sound();
    let foreign = Tsa::sound();
    let expired = Tsa::new("20200101000000Z", "20210101000000Z");
    let sent_request = request("text\n");
    let other = TimestampRequest::new("text\n", [8; 8]).unwrap();
    let body = sent_request.encode().unwrap();
    let response = tsa.answer(&body);
    let token = sent_request.verify_response(&response, &tsa.certificate()).unwrap();
    let cause = |result: Result<(), Error>| {
        let error = result.unwrap_err();
        assert_eq!(error.code(), Code::IntegrityViolation, "{error}");
        error.detail().to_owned()
    };
    let read = |sent_request: &TimestampRequest, response: &[u8], tsa: &Tsa| {
        cause(sent_request.verify_response(response, &tsa.certificate()).map(drop))
    };
    let verify = |token: &[u8], text| cause(tsa.certificate().verify(token, text).map(drop));
    assert!(
        read(&sent_request, &expired.answer(&body), &expired)
            .contains("was not valid at that time")
    );
    assert!(read(&sent_request, &response, &foreign).contains("authority"));
    assert!(read(&other, &response, &tsa).contains("another request"));
    assert!(verify(&token, "other\n").contains("another checkpoint"));
    // Some bytes are not signed, such as versions. They have no effect on the result.
    let time = tsa.certificate().verify(&token, "text\n").unwrap();
    let mut refused = 0;
    for offset in 0..token.len() {
        let mut changed = token.clone();
        changed[offset] ^= 1;
        match tsa.certificate().verify(&changed, "text\n") {
            Ok(found) => assert_eq!(found, time, "byte {offset}"),
            Err(_) => refused += 1,
        }
    }
    assert!(refused > token.len() * 3 / 4, "{refused} of {}", token.len());
}
