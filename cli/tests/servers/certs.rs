//! `certs` writes certificates that OpenSSL accepts, or writes nothing.
#![cfg(unix)] // Windows has no `openssl`.

use crate::shell::Shell;

const P256_KEY_OPTIONS: &str = "ec -pkeyopt ec_paramgen_curve:P-256";

/// Lets OpenSSL create a CA in `folder`. `key_options` select the kind of its key, and `options` are passed on.
fn create_company_ca(shell: &Shell, folder: &str, key_options: &str, options: &str) {
    shell.run_ok(&format!(
        "mkdir {folder} && openssl req -x509 -newkey {key_options} -nodes -keyout {folder}/ca.key -out {folder}/ca.crt \
         -days 3650 -addext keyUsage=critical,keyCertSign {options}"
    ));
}

fn verify_with_openssl(shell: &Shell, folder: &str) {
    shell.run_ok(&format!(
        "cd {folder} && openssl verify -x509_strict -CAfile ca.crt server.crt node.crt client.crt"
    ));
}

#[track_caller]
fn assert_refused(shell: &Shell, arguments: &str, cause: &str) {
    let before = shell.files("");
    let output = shell.run(&format!("blockdb certs {arguments}"));
    assert!(output.status == 2 && output.stderr.contains(cause), "{output:?}");
    assert!(shell.files("") == before, "{arguments} has changed files");
}

#[test]
fn the_authority_of_a_company_signs_valid_certificates() {
    for key_options in [P256_KEY_OPTIONS, "rsa:2048", "ed25519"] {
        let shell = Shell::new();
        create_company_ca(
            &shell,
            "company",
            key_options,
            "-utf8 -subj '/C=CH/O=Zürich AG/CN=Root/emailAddress=ca@example.com'",
        );
        shell.run_ok(
            "blockdb certs certs --authority company --host '*.example.com' --host fd00:0:0:1::5",
        );
        verify_with_openssl(&shell, "certs");
        shell.run_ok("blockdb certs certs --authority company --renew");
        shell.run_ok("cd certs && openssl verify -CAfile ca.crt -verify_ip fd00:0:0:1::5 -verify_hostname a.example.com server.crt");
    }
}

#[test]
fn an_authority_whose_certificates_would_be_invalid_is_refused() {
    let shell = Shell::new();
    create_company_ca(
        &shell,
        "limited",
        P256_KEY_OPTIONS,
        "-subj /CN=Root -addext 'nameConstraints=permitted;DNS:example.com'",
    );
    assert_refused(&shell, "new --authority limited", "would refuse it");
    create_company_ca(&shell, "domain", P256_KEY_OPTIONS, "-subj /DC=com/DC=example/CN=Root");
    assert_refused(&shell, "new --authority domain", "DC=example");
    shell.run_ok("blockdb certs own && mkdir leaf && cp own/server.crt leaf/ca.crt && cp own/server.key leaf/ca.key");
    assert_refused(&shell, "new --authority leaf", "not the certificate of a CA");
    shell.run_ok("cp limited/ca.key own");
    assert_refused(&shell, "own --renew", "belongs to another CA");
}

#[test]
fn a_renewal_changes_the_authority_only_after_the_folder_trusts_the_new_one() {
    let shell = Shell::new();
    shell.run_ok("blockdb certs certs && blockdb certs other");
    assert_refused(&shell, "certs --renew --authority other", "another CA");
    shell.run_ok("cat other/ca.crt >> certs/ca.crt");
    let ca_bundle = shell.read("certs/ca.crt");
    shell.run_ok("blockdb certs certs --renew --authority other");
    assert_eq!(shell.read("certs/ca.crt"), ca_bundle);
    shell.run_ok("openssl verify -CAfile other/ca.crt certs/server.crt");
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
    shell.run_ok("blockdb certs certs && blockdb init shop");
    verify_with_openssl(&shell, "certs");
    for file in ["certs/server.crt", "shop/certs/server.crt"] {
        let time_us = |option: &str| {
            let line =
                shell.run_ok(&format!("openssl x509 -in {file} -noout -dateopt iso_8601 {option}"));
            let (_, time) = line.trim().split_once('=').unwrap();
            blockdb::Timestamp::parse(&time.replace(' ', "T")).unwrap().micros()
        };
        assert_eq!(time_us("-enddate") - time_us("-startdate"), 825 * 24 * 3600 * 1_000_000);
    }
}

#[test]
fn a_certificate_of_an_intermediate_authority_leads_to_the_root() {
    let shell = Shell::new();
    create_company_ca(&shell, "root", P256_KEY_OPTIONS, "-subj /CN=Root");
    create_company_ca(
        &shell,
        "team",
        P256_KEY_OPTIONS,
        "-subj /CN=Team -CA root/ca.crt -CAkey root/ca.key",
    );
    shell.run_ok("blockdb certs certs --authority team");
    shell.run_ok("openssl verify -CAfile root/ca.crt -untrusted certs/server.crt certs/server.crt");
}

#[test]
fn the_settings_of_a_server_decide_where_its_certificates_are() {
    let shell = Shell::new();
    shell.run_ok("blockdb init shop && mv shop/certs tls");
    shell.run_ok("sed s,/shop/certs/,/tls/, shop/blockdb.toml > new && mv new shop/blockdb.toml");
    let before = shell.read("tls/server.crt");
    shell.run_ok("blockdb certs shop --renew --authority shop/recovery");
    assert_ne!(shell.read("tls/server.crt"), before);
    // These settings name no certificate.
    shell.run_ok(
        "blockdb --db own/data create orders && touch own/blockdb.toml && blockdb certs own",
    );
    verify_with_openssl(&shell, "own");
}
