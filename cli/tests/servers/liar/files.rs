//! Writes `tests/vectors/lies.jsonl.gz`: the receipts, answers and evidence that the lying server hands out for one seed.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::internals::host::simulated::SeededRng;
use blockdb_test_support::server::ServerProcess;
use serde_json::json;

use super::auditor::{Audit, Auditor};
use super::lies::{Demand, LIES, Truth};
use super::proxy::Proxy;
use crate::shell::Shell;

const SEED: u64 = 1;
const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/vectors/lies.jsonl.gz");

#[test]
#[ignore = "it replaces a committed file; run it after a change of the lies"]
fn write_the_files_of_each_lie() {
    let mut dice = SeededRng::new(SEED);
    let truth = Truth::new(&mut dice);
    let mut lines = String::new();
    for lie in LIES {
        let shell = Shell::new();
        let manner = lie.prepare(&truth, &shell, &mut dice);
        let server = ServerProcess::start(&shell.path(""), "127.0.0.1:0");
        let proxy = Proxy::start(&server.url, &truth.server.url, manner.clone());
        let text = |name: &str| std::fs::read_to_string(shell.path(name)).unwrap_or_default();
        for audit in [Audit::Receipt, Audit::Answer, Audit::Evidence] {
            let name = format!("{audit:?}");
            let demand = lie.demand(audit, &manner);
            // If no proof from the auditor's checkpoint exists, the operator hands over a file without one.
            let is_made = [true, false].into_iter().any(|passes_file| {
                Auditor { shell: &shell, url: &proxy.url, key: &truth.key, passes_file }.run(audit);
                shell.path(&name).exists()
            });
            if !is_made || demand == Demand::Nothing {
                continue;
            }
            let file = match audit {
                Audit::Evidence => data_of(&text(&name)).to_owned(),
                _ => STANDARD.encode(shell.read(&name)),
            };
            let case = json!({
                "lie": format!("{lie:?}"),
                "kind": name.to_lowercase(),
                "demand": format!("{demand:?}").to_lowercase(),
                "file": file,
                "keys": text("auditor.key"),
                "key": truth.key,
                "auditor": text("seen/auditor.key"),
                "audits": text("seen/audits"),
            });
            lines += &format!("{case}\n");
        }
    }
    let shell = Shell::new();
    shell.write("lines", lines);
    shell.ok("gzip -9n lines");
    std::fs::write(FILE, shell.read("lines.gz")).unwrap();
}

/// The lines of an evidence file without its page, which changes with each build of the verifier.
fn data_of(html: &str) -> &str {
    let start = html.find("\nblockdb/evidence@").unwrap() + 1;
    &html[start..start + html[start..].find("</script>").unwrap()]
}
