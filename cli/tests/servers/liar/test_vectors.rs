//! Writes `tests/vectors/lies.jsonl.gz`: the receipts, answers and evidence that the lying server hands out for one seed.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::internals::host::simulated::SeededRng;
use blockdb_test_support::server::ServerProcess;
use serde_json::json;

use super::auditor::{AuditKind, Auditor};
use super::lies::{ExpectedOutcome, GenuineDatabase, LIES};
use super::proxy::Proxy;
use crate::shell::Shell;

const SEED: u64 = 1;
const VECTORS_PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/vectors/lies.jsonl.gz");

#[test]
#[ignore = "it replaces a committed file; run it after a change of the lies"]
fn write_the_files_of_each_lie() {
    let mut rng = SeededRng::new(SEED);
    let genuine = GenuineDatabase::new(&mut rng);
    let mut lines = String::new();
    for lie in LIES {
        let shell = Shell::new();
        let behavior = lie.prepare(&genuine, &shell, &mut rng);
        let server = ServerProcess::start(&shell.path(""), "127.0.0.1:0");
        let proxy = Proxy::start(&server.url, &genuine.server.url, behavior.clone());
        let read_text = |name: &str| std::fs::read_to_string(shell.path(name)).unwrap_or_default();
        for audit in [AuditKind::Receipt, AuditKind::CompletenessProof, AuditKind::Evidence] {
            let name = format!("{audit:?}");
            let expectation = lie.expected_outcome(audit, &behavior);
            // If no proof from the auditor's checkpoint exists, the operator hands over a file without one.
            let is_written = [true, false].into_iter().any(|proves_from_auditor_checkpoint| {
                Auditor {
                    shell: &shell,
                    url: &proxy.url,
                    hidden_payment_key: &genuine.hidden_payment_key,
                    proves_from_auditor_checkpoint,
                }
                .run(audit);
                shell.path(&name).exists()
            });
            if !is_written || expectation == ExpectedOutcome::Unconstrained {
                continue;
            }
            let file = match audit {
                AuditKind::Evidence => evidence_data(&read_text(&name)).to_owned(),
                _ => STANDARD.encode(shell.read(&name)),
            };
            let case = json!({
                "lie": format!("{lie:?}"),
                "kind": name.to_lowercase(),
                "demand": format!("{expectation:?}").to_lowercase(),
                "file": file,
                "keys": read_text("auditor.key"),
                "key": genuine.hidden_payment_key,
                "auditor": read_text("seen/audits.key"),
                "audits": read_text("seen/audits"),
            });
            lines += &format!("{case}\n");
        }
    }
    let shell = Shell::new();
    shell.write("lines", lines);
    shell.run_ok("gzip -9n lines");
    std::fs::write(VECTORS_PATH, shell.read("lines.gz")).unwrap();
}

/// The lines of an evidence file without its page, which changes with each build of the verifier.
fn evidence_data(html: &str) -> &str {
    let start = html.find("\nblockdb/evidence@").unwrap() + 1;
    &html[start..start + html[start..].find("</script>").unwrap()]
}
