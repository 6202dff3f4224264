//! `certs` writes certificates that OpenSSL accepts, or writes nothing.
#![cfg(unix)] // Windows has no `openssl`.

use crate::shell::Shell;

const P256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";

/// Lets OpenSSL create a CA in `folder`, with a `key` of this kind and further `options`.
fn company(shell: &Shell, folder: &str, key: &str, options: &str) {
    shell.ok(&format!(
        "mkdir {folder} && openssl req -x509 -newkey {key} -nodes -keyout {folder}/ca.key -out {folder}/ca.crt \
         -days 3650 -addext keyUsage=critical,keyCertSign {options}"
    ));
}

fn verify(shell: &Shell, folder: &str) {
    shell.ok(&format!(
        "cd {folder} && openssl verify -x509_strict -CAfile ca.crt server.crt node.crt client.crt"
    ));
}

#[track_caller]
fn assert_refused(shell: &Shell, arguments: &str, cause: &str) {
    let before = shell.files("");
    let ran = shell.run(&format!("blockdb certs {arguments}"));
    assert!(ran.status == 2 && ran.stderr.contains(cause), "{ran:?}");
    assert!(shell.files("") == before, "{arguments} has changed files");
}

#[test]
fn the_authority_of_a_company_signs_valid_certificates() {
    for key in [P256, "rsa:2048", "ed25519"] {
        let shell = Shell::new();
        company(
            &shell,
            "company",
            key,
            "-utf8 -subj '/C=CH/O=Zürich AG/CN=Root/emailAddress=ca@example.com'",
        );
        shell.ok(
            "blockdb certs certs --authority company --host '*.example.com' --host fd00:0:0:1::5",
        );
        verify(&shell, "certs");
        shell.ok("blockdb certs certs --authority company --renew");
        shell.ok("cd certs && openssl verify -CAfile ca.crt -verify_ip fd00:0:0:1::5 -verify_hostname a.example.com server.crt");
    }
}

#[test]
fn an_authority_whose_certificates_would_be_invalid_is_refused() {
    let shell = Shell::new();
    company(
        &shell,
        "limited",
        P256,
        "-subj /CN=Root -addext 'nameConstraints=permitted;DNS:example.com'",
    );
    assert_refused(&shell, "new --authority limited", "would refuse it");
    company(&shell, "domain", P256, "-subj /DC=com/DC=example/CN=Root");
    assert_refused(&shell, "new --authority domain", "DC=example");
    shell.ok("blockdb certs own && mkdir leaf && cp own/server.crt leaf/ca.crt && cp own/server.key leaf/ca.key");
    assert_refused(&shell, "new --authority leaf", "not the certificate of a CA");
    shell.ok("cp limited/ca.key own");
    assert_refused(&shell, "own --renew", "belongs to another CA");
}

#[test]
fn a_renewal_changes_the_authority_only_after_the_folder_trusts_the_new_one() {
    let shell = Shell::new();
    shell.ok("blockdb certs certs && blockdb certs other");
    assert_refused(&shell, "certs --renew --authority other", "another CA");
    shell.ok("cat other/ca.crt >> certs/ca.crt");
    let both = shell.read("certs/ca.crt");
    shell.ok("blockdb certs certs --renew --authority other");
    assert_eq!(shell.read("certs/ca.crt"), both);
    shell.ok("openssl verify -CAfile other/ca.crt certs/server.crt");
}

#[test]
fn a_host_must_be_one_name_or_address() {
    let shell = Shell::new();
    for host in ["db.example.com:7420", "https://db.example.com", "a,b", "[::2]", "a.*.com", ""] {
        assert_refused(&shell, &format!("certs --host '{host}'"), "invalid host");
    }
}

#[test]
fn the_default_validity_is_the_longest_that_apple_accepts() {
    let shell = Shell::new();
    shell.ok("blockdb certs certs && blockdb init shop");
    verify(&shell, "certs");
    for file in ["certs/server.crt", "shop/certs/server.crt"] {
        let time_us = |option: &str| {
            let line =
                shell.ok(&format!("openssl x509 -in {file} -noout -dateopt iso_8601 {option}"));
            let (_, time) = line.trim().split_once('=').unwrap();
            blockdb::Timestamp::parse(&time.replace(' ', "T")).unwrap().micros()
        };
        assert_eq!(time_us("-enddate") - time_us("-startdate"), 825 * 24 * 3600 * 1_000_000);
    }
}

#[test]
fn a_certificate_of_an_intermediate_authority_leads_to_the_root() {
    let shell = Shell::new();
    company(&shell, "root", P256, "-subj /CN=Root");
    company(&shell, "team", P256, "-subj /CN=Team -CA root/ca.crt -CAkey root/ca.key");
    shell.ok("blockdb certs certs --authority team");
    shell.ok("openssl verify -CAfile root/ca.crt -untrusted certs/server.crt certs/server.crt");
}

#[test]
fn the_settings_of_a_server_decide_where_its_certificates_are() {
    let shell = Shell::new();
    shell.ok("blockdb init shop && mv shop/certs tls");
    shell.ok("sed s,/shop/certs/,/tls/, shop/blockdb.toml > new && mv new shop/blockdb.toml");
    let before = shell.read("tls/server.crt");
    shell.ok("blockdb certs shop --renew --authority shop/recovery");
    assert_ne!(shell.read("tls/server.crt"), before);
    // These settings name no certificate.
    shell.ok("blockdb --db own/data create orders && touch own/blockdb.toml && blockdb certs own");
    verify(&shell, "own");
}
