//! Tests an external program that holds the signing key. While the program is unavailable, the database accepts writes
//! without signing them. It signs them later.
#![cfg(unix)] // The signing program is a script for `sh`.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "a test, and its program keeps a key as programs do"
)]

use std::io::Read;

use blockdb::proof::{KeyKind, Signer, SigningKey};

use crate::shell::{Shell, parse_json_lines};

/// The signing program. It runs this test binary to use the key.
const SCRIPT: &str = r#"
test -e unplugged && { echo "the token is not plugged in" >&2; exit 1; }
answer=$(mktemp)
HOLDER_ACT="$*" HOLDER_ANSWER="$answer" "$HOLDER" --exact signer::the_program_that_holds_the_key > /dev/null
case "$1" in
public) cat "$answer" ;;
sign) base64 < "$answer" | tr -d '\n' ;;
esac
test -s "$answer"; status=$?
rm "$answer"
exit $status
"#;

/// Run by the script, not a test of its own: it does nothing without `HOLDER_ACT`.
#[test]
fn the_program_that_holds_the_key() {
    let Ok(action) = std::env::var("HOLDER_ACT") else { return };
    let key = SigningKey::from_seed("token.example/slot-7", KeyKind::Log, &[7; 32]).unwrap();
    let response = match &*action {
        "public log" => key.verifier().to_string().into_bytes(),
        "sign log" => {
            let mut message = Vec::new();
            std::io::stdin().read_to_end(&mut message).unwrap();
            Signer::sign(&key, &message).unwrap().to_vec()
        }
        _ => return,
    };
    std::fs::write(std::env::var("HOLDER_ANSWER").unwrap(), response).unwrap();
}

#[test]
fn a_database_signs_through_a_program_and_waits_while_it_cannot_answer() {
    let shell = Shell::new();
    shell.write("holder.sh", SCRIPT);
    let key_holder_binary = std::env::current_exe().unwrap();
    let signer_env =
        format!("HOLDER='{}' BLOCKDB_SIGNING_COMMAND='sh holder.sh'", key_holder_binary.display());

    shell.run_ok(&format!("{signer_env} blockdb create events"));
    shell.run_ok(&format!("{signer_env} blockdb insert events --key e-1 '{{}}'"));
    let keys = shell.run_json("verifier-key", 0);
    assert_eq!(keys.len(), 1, "the program has no key for COSE receipts: {keys:?}");
    assert!(keys[0]["name"].as_str().unwrap().starts_with("blockdb.local/"), "{keys:?}");
    shell.run_ok("blockdb verifier-key > auditor.key && blockdb prove events e-1 > e-1.receipt");
    assert_eq!(shell.run_json("check e-1.receipt --verifier-key auditor.key", 0)[0]["size"], 4);

    shell.write("unplugged", "");
    shell.run_ok(&format!("{signer_env} blockdb insert events --key e-2 '{{}}'"));
    let output = shell.run(&format!("{signer_env} blockdb --output json prove events e-2"));
    let error = &parse_json_lines(&output.stderr)[0];
    assert_eq!((output.status, &error["code"]), (1, &"unavailable".into()), "{output:?}");
    assert!(
        error["detail"].as_str().unwrap().contains("the token is not plugged in"),
        "{output:?}"
    );
    assert_eq!(shell.run_json("checkpoint events", 2).len(), 0, "nobody signs without the key");

    std::fs::remove_file(shell.path("unplugged")).unwrap();
    shell.run_ok(&format!("{signer_env} blockdb prove events e-2 > e-2.receipt"));
    assert_eq!(shell.run_json("check e-2.receipt --verifier-key auditor.key", 0)[0]["size"], 6);

    shell.run_ok("blockdb --db second create events");
    shell.run_ok(&format!(
        "HOLDER='{}' blockdb --db second key rotate --new-signing-command 'sh holder.sh'",
        key_holder_binary.display()
    ));
    shell.run_ok(&format!("{signer_env} blockdb --db second insert events --key e-1 '{{}}'"));
    shell.run_ok("blockdb --db second verifier-key | head -n 1 > newest.key");
    shell.run_ok("blockdb --db second prove events e-1 > second.receipt");
    shell.run_ok("blockdb check second.receipt --verifier-key newest.key");
}
