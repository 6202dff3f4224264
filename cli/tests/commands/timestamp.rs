//! Checks receipts with time stamps of RFC 3161, which `openssl ts` makes.
#![cfg(unix)] // Windows has no `openssl`.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "a test")]

use std::sync::Arc;

use blockdb::api::witness::store;
use blockdb::internals::host::simulated::SimClock;
use blockdb::internals::host::{BackgroundMode, Host};
use blockdb::proof::Note;
use blockdb::proof::timestamp::timestamp_line;
use blockdb::{Db, Options, Result, doc};

use crate::shell::Shell;

const CONFIG: &str = "\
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
fn stamp(shell: &Shell) -> Result<()> {
    let db = Db::open(shell.path("data"))?;
    let events = db.collection("events");
    let mut note = Note::parse(&events.checkpoint()?)?;
    shell.write("text", note.text());
    shell.ok("openssl ts -query -data text -sha256 -cert -out query");
    shell.ok("openssl ts -reply -config openssl.cnf -section tsa -queryfile query -signer tsa.pem -inkey tsa.key \
              -token_out -out token");
    note.put(timestamp_line("tsa.example", shell.read("token"))?)?;
    store(&events, &note.to_string(), &[], 0)?;
    db.close()
}

#[test]
fn check_names_the_time_before_which_a_record_existed() {
    let shell = Shell::new();
    shell.ok("blockdb create events && blockdb insert events --key e-1 '{\"n\":1}'");
    shell.ok("blockdb verifier-key > auditor.key");
    shell.write("openssl.cnf", CONFIG);
    shell.write("tsa.serial", "01\n");
    for name in ["tsa", "other"] {
        shell.ok(&format!(
            "openssl req -x509 -config openssl.cnf -extensions signer -newkey ec -pkeyopt ec_paramgen_curve:P-256 \
             -nodes -keyout {name}.key -out {name}.pem -days 2"
        ));
    }
    let prove = "blockdb prove events e-1 -o";
    let check = |receipt: &str, authority: &str| {
        let options = "--verifier-key auditor.key --timestamp-authority";
        shell.run(&format!("blockdb check {receipt} {options} {authority}"))
    };
    shell.ok(&format!("{prove} early.receipt"));
    let ran = check("early.receipt", "tsa.pem");
    assert!(ran.status == 1 && ran.stderr.contains("it has no time stamp"), "{ran:?}");

    stamp(&shell).unwrap();
    shell.ok(&format!("{prove} e-1.receipt"));
    let ran = check("e-1.receipt", "tsa.pem");
    let is_confirmed = ran.stdout.contains("each record existed before 20")
        && ran.stdout.contains("confirmed by CN=tsa");
    assert!(ran.status == 0 && is_confirmed, "{ran:?}");
    let options = "--verifier-key auditor.key --timestamp-authority tsa.pem";
    let lines = shell.json(&format!("check e-1.receipt {options}"), 0);
    assert!(lines[0]["existed_before"].as_str().unwrap().starts_with("20"), "{lines:?}");

    shell.ok("blockdb evidence events -o events.html");
    let ran = check("events.html", "tsa.pem");
    assert!(ran.status == 0 && ran.stdout.contains("each record existed before 20"), "{ran:?}");
    assert_eq!(check("events.html", "other.pem").status, 3);

    let ran = check("e-1.receipt", "other.pem");
    assert!(ran.status == 3 && ran.stderr.contains("another authority has signed it"), "{ran:?}");
    assert!(ran.stderr.contains("is proven") && !ran.stderr.contains("verifier key"), "{ran:?}");
    let ran = check("e-1.receipt", "auditor.key");
    assert!(ran.status == 2 && ran.stderr.contains("PEM"), "{ran:?}");

    // The commit time of the next record is later than its time stamp.
    assert!(check("e-1.receipt", "tsa.pem").stdout.starts_with("verdict\tproven\n"));
    let clock = Arc::new(SimClock::new(Host::real().clock.wall_us() + 3_600_000_000));
    let options =
        Options::new().host(Host { clock, background: BackgroundMode::Manual, ..Host::real() });
    let db = options.open(shell.path("data")).unwrap();
    db.collection("events").insert(("e-2", doc! {})).unwrap();
    db.close().unwrap();
    stamp(&shell).unwrap();
    shell.ok("blockdb prove events e-2 -o e-2.receipt");
    let ran = check("e-2.receipt", "tsa.pem");
    assert!(ran.status == 0 && ran.stderr.contains("so this date is false"), "{ran:?}");
}
