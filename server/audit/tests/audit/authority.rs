//! A time-stamping authority of RFC 3161, which `openssl ts` plays.
#![allow(dead_code, reason = "not each test uses all of it")]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;

use blockdb_audit::timestamp::TimestampAuthority;
use tempfile::TempDir;

const CONFIG: &str = "\
[req]
distinguished_name = name
prompt = no
[name]
CN = test
[authority]
basicConstraints = critical, CA:TRUE
keyUsage = critical, keyCertSign
[signer]
basicConstraints = critical, CA:FALSE
keyUsage = critical, digitalSignature
extendedKeyUsage = critical, timeStamping
[other]
basicConstraints = critical, CA:FALSE
extendedKeyUsage = clientAuth
[ca]
default_ca = issue
[issue]
new_certs_dir = .
database = index.txt
serial = serial
default_md = sha256
policy = policy
[policy]
commonName = supplied
[tsa]
serial = tsa.serial
signer_digest = sha256
default_policy = 1.2.3.4.1
digests = sha256
accuracy = secs:1
clock_precision_digits = 3
ess_cert_id_alg = sha256
";
const DEFAULT_KEY_OPTIONS: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

/// An authority with its own certificate, and one of its signers.
pub struct TestTsa(pub TempDir);

pub fn openssl(folder: &Path, arguments: &str) {
    let mut command = Command::new("openssl");
    let result = command.args(arguments.split_whitespace()).current_dir(folder).output();
    let output = result.expect("these tests need the command openssl");
    assert!(output.status.success(), "{arguments}: {}", String::from_utf8_lossy(&output.stderr));
}

impl TestTsa {
    /// The signer's certificate is valid between two times.
    pub fn new(from: &str, until: &str) -> Self {
        TestTsa::with_key_options(DEFAULT_KEY_OPTIONS, "sha256", "", (from, until))
    }

    /// Both keys are made with the given options of `openssl req`, and both sign with the hash `digest`.
    /// `extension` is a line for both certificates.
    pub fn with_key_options(
        key_options: &str,
        digest: &str,
        extension: &str,
        (from, until): (&str, &str),
    ) -> Self {
        let config = CONFIG
            .replace("signer_digest = sha256", &format!("signer_digest = {digest}"))
            .replace("default_md = sha256", &format!("default_md = {digest}"))
            .replace("keyUsage = critical, ", &format!("{extension}\nkeyUsage = critical, "));
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("openssl.cnf", config.as_str()),
            ("index.txt", ""),
            ("serial", "01\n"),
            ("tsa.serial", "01\n"),
        ] {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        let run = |arguments: &str| openssl(folder.path(), arguments);
        run(&format!(
            "req -x509 -config openssl.cnf -extensions authority {key_options} -keyout ca.key -out ca.pem -days 3650 \
             -subj /CN=authority"
        ));
        run(&format!(
            "req -new -config openssl.cnf {key_options} -keyout tsa.key -out tsa.csr -subj /CN=signer"
        ));
        run(&format!(
            "ca -batch -notext -config openssl.cnf -extensions signer -cert ca.pem -keyfile ca.key -in tsa.csr \
             -out tsa.pem -startdate {from} -enddate {until}"
        ));
        TestTsa(folder)
    }

    /// An authority whose certificates are valid.
    pub fn valid() -> Self {
        TestTsa::new("20200101000000Z", "20991231235959Z")
    }

    pub fn root_authority(&self) -> TimestampAuthority {
        self.authority_from_file("ca.pem")
    }

    pub fn authority_from_file(&self, file: &str) -> TimestampAuthority {
        TimestampAuthority::from_pem(&std::fs::read(self.0.path().join(file)).unwrap()).unwrap()
    }

    /// Changes the signed content of a response, and signs it again with these options of `openssl cms`. Returns the
    /// token.
    pub fn sign_again(
        &self,
        response: &[u8],
        options: &str,
        change: impl FnOnce(&mut Vec<u8>),
    ) -> Vec<u8> {
        let folder = self.0.path();
        let info = self.0.path().join("info");
        std::fs::write(folder.join("answer"), response).unwrap();
        openssl(folder, "ts -reply -in answer -token_out -out token");
        openssl(folder, "cms -verify -noverify -binary -inform DER -in token -out info");
        let mut content = std::fs::read(&info).unwrap();
        change(&mut content);
        std::fs::write(&info, content).unwrap();
        openssl(
            folder,
            &format!(
                "cms -sign -binary -nodetach -cades -econtent_type 1.2.840.113549.1.9.16.1.4 -in info -signer tsa.pem \
                 -inkey tsa.key -outform DER -out token {options}"
            ),
        );
        std::fs::read(folder.join("token")).unwrap()
    }

    pub fn respond(&self, request: &[u8]) -> Vec<u8> {
        std::fs::write(self.0.path().join("request"), request).unwrap();
        openssl(
            self.0.path(),
            "ts -reply -config openssl.cnf -section tsa -queryfile request -signer tsa.pem -inkey tsa.key -out answer",
        );
        std::fs::read(self.0.path().join("answer")).unwrap()
    }
}

/// Answers HTTP requests until the test ends.
pub fn serve_http(respond: impl Fn(&[u8]) -> Vec<u8> + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/tsr", listener.local_addr().unwrap());
    let serve = move |mut stream: TcpStream| -> std::io::Result<()> {
        let mut reader = BufReader::new(stream.try_clone()?);
        let mut length = 0;
        loop {
            let mut line = String::new();
            reader.read_line(&mut line)?;
            let line = line.trim().to_ascii_lowercase();
            if let Some(value) = line.strip_prefix("content-length:") {
                length = value.trim().parse().unwrap();
            }
            if line.is_empty() {
                break;
            }
        }
        let mut body = vec![0; length];
        reader.read_exact(&mut body)?;
        let body = respond(&body);
        let head =
            "HTTP/1.1 200 OK\r\ncontent-type: application/timestamp-reply\r\nconnection: close\r\n";
        write!(stream, "{head}content-length: {}\r\n\r\n", body.len())?;
        stream.write_all(&body)
    };
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            // The server may have closed the connection.
            let _ = stream.and_then(&serve);
        }
    });
    url
}

/// A response with this status and this token, which has more than 255 bytes.
pub fn response_with_status(status: u8, token: &[u8]) -> Vec<u8> {
    let length = u16::try_from(token.len() + 5).unwrap().to_be_bytes();
    [&[0x30, 0x82], &length[..], &[0x30, 3, 2, 1, status], token].concat()
}
