//! Checks receipts with time stamps of RFC 3161, which `openssl ts` makes.
#![cfg(unix)] // Windows has no `openssl`.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "a test")]

use std::sync::Arc;

use blockdb::api::witness::store_cosignatures;
use blockdb::internals::host::simulated::SimClock;
use blockdb::internals::host::{BackgroundMode, Host};
use blockdb::proof::Note;
use blockdb::proof::timestamp::timestamp_line;
use blockdb::{Db, Options, Result, doc};

use crate::shell::Shell;

const OPENSSL_CONFIG: &str = "\
[req]
distinguished_name = name
prompt = no
[name]
CN = tsa
[signer]
extendedKeyUsage = critical, timeStamping
[tsa]
serial = tsa.serial
signer_digest = sha256
default_policy = 1.2.3.4.1
digests = sha256
ess_cert_id_alg = sha256
";

/// Adds a time stamp by `tsa.pem` to the newest checkpoint of `events`.
fn add_timestamp(shell: &Shell) -> Result<()> {
    let db = Db::open(shell.path("data"))?;
    let events = db.collection("events");
    // A note is a checkpoint with its signature lines. The time stamp becomes one more such line.
    let mut note = Note::parse(&events.checkpoint()?)?;
    shell.write("text", note.text());
    shell.run_ok("openssl ts -query -data text -sha256 -cert -out query");
    shell.run_ok("openssl ts -reply -config openssl.cnf -section tsa -queryfile query -signer tsa.pem -inkey tsa.key \
              -token_out -out token");
    note.add_or_replace_signature(timestamp_line("tsa.example", shell.read("token"))?)?;
    store_cosignatures(&events, &note.to_string(), &[], 0)?;
    db.close()
}

#[test]
fn check_names_the_time_before_which_a_record_existed() {
    let shell = Shell::new();
    shell.run_ok("blockdb create events && blockdb insert events --key e-1 '{\"n\":1}'");
    shell.run_ok("blockdb verifier-key > auditor.key");
    shell.write("openssl.cnf", OPENSSL_CONFIG);
    shell.write("tsa.serial", "01\n");
    for name in ["tsa", "other"] {
        shell.run_ok(&format!(
            "openssl req -x509 -config openssl.cnf -extensions signer -newkey ec -pkeyopt ec_paramgen_curve:P-256 \
             -nodes -keyout {name}.key -out {name}.pem -days 2"
        ));
    }
    let prove = "blockdb prove events e-1 -o";
    let check = |receipt: &str, authority: &str| {
        let options = "--verifier-key auditor.key --timestamp-authority";
        shell.run(&format!("blockdb check {receipt} {options} {authority}"))
    };
    shell.run_ok(&format!("{prove} early.receipt"));
    let output = check("early.receipt", "tsa.pem");
    assert!(output.status == 1 && output.stderr.contains("it has no time stamp"), "{output:?}");

    add_timestamp(&shell).unwrap();
    shell.run_ok(&format!("{prove} e-1.receipt"));
    let output = check("e-1.receipt", "tsa.pem");
    let is_confirmed = output.stdout.contains("each record existed before 20")
        && output.stdout.contains("confirmed by CN=tsa");
    assert!(output.status == 0 && is_confirmed, "{output:?}");
    let options = "--verifier-key auditor.key --timestamp-authority tsa.pem";
    let lines = shell.run_json(&format!("check e-1.receipt {options}"), 0);
    assert!(lines[0]["existed_before"].as_str().unwrap().starts_with("20"), "{lines:?}");

    shell.run_ok("blockdb evidence events -o events.html");
    let output = check("events.html", "tsa.pem");
    assert!(
        output.status == 0 && output.stdout.contains("each record existed before 20"),
        "{output:?}"
    );
    assert_eq!(check("events.html", "other.pem").status, 3);

    let output = check("e-1.receipt", "other.pem");
    assert!(
        output.status == 3 && output.stderr.contains("another authority has signed it"),
        "{output:?}"
    );
    assert!(
        output.stderr.contains("is proven") && !output.stderr.contains("verifier key"),
        "{output:?}"
    );
    let output = check("e-1.receipt", "auditor.key");
    assert!(output.status == 2 && output.stderr.contains("PEM"), "{output:?}");

    // The commit time of the next record is later than its time stamp.
    assert!(check("e-1.receipt", "tsa.pem").stdout.starts_with("verdict\tproven\n"));
    let clock = Arc::new(SimClock::new(Host::real().clock.wall_us() + 3_600_000_000));
    let options = Options::new().host(Host {
        clock,
        background_mode: BackgroundMode::Manual,
        ..Host::real()
    });
    let db = options.open(shell.path("data")).unwrap();
    db.collection("events").insert(("e-2", doc! {})).unwrap();
    db.close().unwrap();
    add_timestamp(&shell).unwrap();
    shell.run_ok("blockdb prove events e-2 -o e-2.receipt");
    let output = check("e-2.receipt", "tsa.pem");
    assert!(output.status == 0 && output.stderr.contains("so this date is false"), "{output:?}");
}
