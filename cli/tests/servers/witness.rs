//! Runs a witness as a process, and asks it with the command. `cargo xtask foreign` also runs the tests with software of
//! other authors: our witness with a log of Tessera, and litewitness with our log.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "a test, which looks at files and processes itself"
)]

mod histories;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use blockdb::Durability;
use blockdb::internals::disk::simulated::CrashMode;
use blockdb::proof::WitnessKey;
use blockdb::proof::{Checkpoint, Note, VerifierKey};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{ports, wait};
use blockdb_tests::simulation::{SimMachine, tiny_tuning};

use crate::shell::Shell;

/// A third-party program that is killed at the end of the test.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // The process has ended already, unless the test failed.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts the witness in the folder `witness`.
fn start_witness(shell: &Shell) -> ServerProcess {
    let arguments = "witness serve witness --logs logs.txt --listen 127.0.0.1:0";
    ServerProcess::from_command_keeping_log_format(shell.blockdb_command(arguments))
}

#[test]
fn a_witness_cosigns_the_logs_that_it_knows_also_after_it_was_killed() {
    let shell = Shell::new();
    shell.run_ok("blockdb create events && blockdb insert events --key e-1 '{\"n\":1}'");
    shell.run_ok("blockdb verifier-key > logs.txt");
    let keys = shell.run_ok("blockdb witness serve witness --name w1.example --print-key");
    let key = keys.lines().next().unwrap();
    assert_eq!(keys, shell.run_ok("blockdb witness serve witness --print-key"));
    shell.write("auditor.key", format!("{}{keys}", shell.run_ok("blockdb verifier-key")));

    shell.run_ok("blockdb prove events e-1 -o early.receipt");
    let output = shell.run("blockdb check early.receipt --verifier-key auditor.key --witnesses 1");
    assert!(output.status == 1 && output.stderr.contains("so ask again"), "{output:?}");

    for number in 2..4 {
        let witness = start_witness(&shell);
        let ask_command = format!("witness ask events --witness '{} {key}'", witness.url);
        // The last argument is the expected exit status.
        let report = shell.run_json(&ask_command, 0);
        assert_eq!(report[0]["witnesses"][0], "w1.example", "{report:?}");
        // Dropping it kills the process.
        drop(witness);
        shell.run_ok("blockdb prove events e-1 -o e-1.receipt");
        let check_output =
            shell.run_ok("blockdb check e-1.receipt --verifier-key auditor.key --witnesses 1");
        assert!(check_output.contains("1 of 1 configured witnesses signed"), "{check_output}");
        shell.run_ok(&format!("blockdb insert events '{{\"n\":{number}}}'"));
    }

    let unused_address = ports::reserve_address();
    let output =
        shell.run(&format!("blockdb witness ask --witness 'http://{unused_address} {key}'"));
    assert!(
        output.status == 1 && output.stderr.contains("only 0 of 1 needed witnesses"),
        "{output:?}"
    );
    let output = shell.run("blockdb witness serve new --print-key");
    assert!(output.status == 2 && output.stderr.contains("--name"), "{output:?}");
}

#[test]
fn a_power_loss_after_a_cosignature_causes_no_alarm_later() {
    let machine = SimMachine::new(tiny_tuning(), Durability::Sync, 1);
    let db = machine.open().unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let key = WitnessKey::from_seed("w1.example", &[7; 32]).unwrap();
    let mut note = Note::parse(&events.checkpoint().unwrap()).unwrap();
    let [cosignature, _] = key.cosign(note.text(), 1_790_000_000).unwrap();
    note.add_or_replace_signature(cosignature).unwrap();
    blockdb::api::witness::store_cosignatures(&events, &note.to_string(), &key.verifiers()[..1], 1)
        .unwrap();
    for (mode, seed) in CrashMode::WITH_RELIABLE_SYNC.into_iter().cycle().zip(0..40) {
        let crashed_machine = machine.with_disk(machine.disk.crash_image(mode, seed), seed);
        crashed_machine.open().unwrap().close().unwrap();
        let report =
            crashed_machine.open().unwrap().verify(&Default::default(), &|_, _| {}).unwrap();
        assert!(report.is_clean(), "{mode:?}, seed {seed}: {:?}", report.faults);
    }
}

/// A command for a program that `cargo xtask foreign` has built.
fn third_party_command(program: &str) -> Command {
    let folder = std::env::var("BLOCKDB_FOREIGN_WITNESS").expect("run `cargo xtask foreign`");
    Command::new(Path::new(&folder).join(program))
}

/// Starts a command that answers on its standard output.
fn spawn_with_line_reader(command: &mut Command) -> (KillOnDrop, impl FnMut() -> String) {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut output = BufReader::new(child.stdout.take().unwrap());
    let read_line = move || {
        let mut line = String::new();
        assert!(output.read_line(&mut line).unwrap() > 0, "the program has ended");
        line.trim_end().to_owned()
    };
    (KillOnDrop(child), read_line)
}

/// Starts litewitness with the key `fingerprint`. Returns its process, and its URL and key in one text.
fn start_litewitness(shell: &Shell, fingerprint: &str) -> (KillOnDrop, String) {
    // It cannot choose a free port itself.
    let address = ports::reserve_address();
    let mut command = third_party_command("litewitness");
    command.args(["-name", "lite.example", "-db", "lite.db", "-ssh-agent", "agent"]);
    command.args(["-key", fingerprint, "-listen", &address]);
    command.current_dir(shell.path("")).stderr(Stdio::null());
    let mut process = KillOnDrop(command.spawn().unwrap());
    let mut stream = wait::until_ok("litewitness listens", || {
        assert_eq!(process.0.try_wait().unwrap(), None, "litewitness has ended");
        TcpStream::connect(&address)
    });

    // Its page shows its key.
    stream.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).unwrap();
    let key = page.lines().find(|line| line.starts_with("lite.example+")).expect(&page);
    (process, format!("http://{address} {key}"))
}

#[test]
#[ignore = "`cargo xtask foreign` builds the programs that it needs"]
fn litewitness_cosigns_our_log_and_refuses_a_second_history() {
    let shell = Shell::new();
    shell.run_ok("blockdb create events && blockdb insert events --key e-1 '{\"n\":1}'");
    let key = shell.run_ok("blockdb verifier-key --collection events");
    let key = key.lines().next().unwrap();
    for action in ["add-log", "add-key"] {
        let mut command = third_party_command("witnessctl");
        command.args([action, "-db", "lite.db", "-origin", key.split('+').next().unwrap()]);
        if action == "add-key" {
            command.args(["-key", key]);
        }
        assert!(command.current_dir(shell.path("")).status().unwrap().success());
    }
    let mut agent = third_party_command("witness");
    let (_agent, mut read_line) =
        spawn_with_line_reader(agent.args(["agent", "agent"]).current_dir(shell.path("")));
    let (_litewitness, witness_spec) = start_litewitness(&shell, &read_line());
    let litewitness_key = witness_spec.split(' ').nth(1).unwrap();
    shell.write(
        "auditor.key",
        format!("{}{litewitness_key}\n", shell.run_ok("blockdb verifier-key")),
    );

    shell.run_ok("cp -r data other");
    let ask_command = format!("witness ask events --witness '{witness_spec}'");
    for number in 2..5 {
        let report = shell.run_json(&ask_command, 0);
        assert_eq!(report[0]["witnesses"][0], "lite.example", "{report:?}");
        shell.run_ok("blockdb prove events e-1 -o e-1.receipt");
        shell.run_ok("blockdb check e-1.receipt --verifier-key auditor.key --witnesses 1");
        shell.run_ok(&format!("blockdb insert events --key e-{number} '{{\"n\":{number}}}'"));
    }
    // The copy has the same signing key.
    shell.run_ok("blockdb --db other insert events --key e-2 '{\"n\":0}'");
    let refusal = shell.run_json(&format!("--db other {ask_command}"), 3);
    assert_eq!(refusal[0]["failures"][0]["code"], "integrity_violation", "{refusal:?}");
}

#[test]
#[ignore = "`cargo xtask foreign` builds the programs that it needs"]
fn our_witness_cosigns_a_log_of_tessera() {
    let shell = Shell::new();
    let mut command = third_party_command("witness");
    command.args(["log", "log", "log.example/tessera"]).current_dir(shell.path(""));
    let (mut tessera_process, mut read_line) = spawn_with_line_reader(&mut command);
    let log_key = read_line();
    shell.write("logs.txt", &log_key);
    let keys = shell.run_ok("blockdb witness serve witness --name w1.example --print-key");
    let witness = start_witness(&shell);
    let mut input = tessera_process.0.stdin.take().unwrap();
    writeln!(input, "{} {}", keys.lines().next().unwrap(), witness.url).unwrap();
    let known_keys: Vec<_> = [&*log_key, keys.lines().next().unwrap()]
        .map(|key| VerifierKey::parse(key).unwrap())
        .into();
    for size in 1..5 {
        writeln!(input, "leaf {size}").unwrap();
        // Tessera publishes only checkpoints that satisfy its policy.
        let note: String = serde_json::from_str(&read_line()).unwrap();
        let note = Note::parse(&note).unwrap();
        assert_eq!(Checkpoint::parse_text(note.text()).unwrap().size, size);
        assert_eq!(note.signers(&known_keys).unwrap().len(), 2, "{note}");
    }
}
