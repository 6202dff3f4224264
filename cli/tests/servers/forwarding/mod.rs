//! The section `[forward]` of one server. `kills` tests clusters, and a real OpenTelemetry Collector.
#![cfg(unix)]
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "tests wait for real processes")]

mod kills;
mod receiver;

use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::wait;
use serde_json::json;

use self::receiver::{Mode, Receiver};
use crate::shell::Shell;
use crate::shell::protected_server::{FAST_SETTINGS, ProtectedServer};

/// Settings that send all collections and the audit log to `receiver`.
fn settings_for(receiver: &Receiver) -> String {
    format!(
        "[alerts]\nforward_seconds_max = 1\n[forward]\nurl = '{}/secret-path'\nformat = 'jsonl'\ncollections = ['*', '_audit']\n",
        receiver.url
    )
}

fn start_server(shell: &Shell, settings: &str) -> ServerProcess {
    shell.write("blockdb.toml", format!("{FAST_SETTINGS}{settings}"));
    ServerProcess::start_with(&shell.path(""), &["--config", "blockdb.toml"])
}

#[test]
fn a_wrong_section_is_refused_with_its_setting() {
    let shell = Shell::new();
    for (setting, expected_text) in [
        ("collections = []", "forward.collections is missing"),
        ("collections = ['_system']", "forward.collections: \"_system\" cannot be forwarded"),
        ("format = 'xml'", "forward.format"),
        ("since = 'soon'", "forward.since"),
        ("url = 'collector:4318'", "forward.url"),
        ("headers = 'missing'", "missing does not exist"),
        ("authority = 'missing'", "certificate authorities in missing"),
    ] {
        let valid = "[forward]\nurl = 'http://127.0.0.1:4318'\ncollections = ['*']";
        // A repeated table cannot reset a setting.
        let base =
            if setting.ends_with("[]") { valid.replace("collections", "#") } else { valid.into() };
        shell.write("blockdb.toml", format!("{base}\n[forward]\n{setting}"));
        let output = shell.run("blockdb serve --config blockdb.toml --print-config");
        assert!(output.status == 2 && output.stderr.contains(expected_text), "{output:?}");
    }
}

#[test]
fn records_wait_with_an_alert_until_the_token_in_the_file_of_headers_is_right() {
    let shell = Shell::new();
    shell.run_ok("blockdb create events && blockdb insert events '{}' --key e1");
    let receiver = Receiver::start();
    receiver.inbox().required_header = Some("authorization: bearer right".to_owned());
    shell.write("headers", "Authorization: Bearer wrong\n");
    let server = start_server(&shell, &format!("{}headers = 'headers'", settings_for(&receiver)));
    let health = shell.wait_for_response(&format!("{}/health/ready", server.url), "s behind");
    assert!(health.contains(r#""alert":"forward""#) && health.contains("status 401"), "{health}");

    shell.write("headers", "Authorization: Bearer right\n");
    receiver.await_keys("events", 1);
    let metrics_url = format!("{}/metrics", server.url);
    let metrics = shell.wait_for_response(&metrics_url, "blockdb_forward_lag_seconds 0");
    assert!(metrics.contains(r#"blockdb_forward_undelivered_total{reason="refused"} 0"#));
    shell.wait_for_response(&format!("{}/health/ready", server.url), r#""alerts":[]"#);
    assert!(!server.log().contains("secret-path") && !server.log().contains("Bearer"));

    // A server that was stopped repeats nothing.
    assert!(server.terminate().success());
    shell.run_ok("blockdb insert events '{}' --key e2");
    let _server = start_server(&shell, &format!("{}headers = 'headers'", settings_for(&receiver)));
    receiver.await_keys("events", 2);
    assert_eq!(receiver.repetition_count(), 0);
}

#[test]
fn an_erasure_does_not_wait_for_the_destination_and_its_report_names_it() {
    let shell = Shell::new();
    shell
        .write("schema.json", r#"{"properties": {"user": {"type": "string", "x-subject": true}}}"#);
    shell.run_ok("blockdb create events --schema schema.json");
    for user in ["ada", "bob", "eve"] {
        shell.run_ok(&format!(r#"blockdb insert events '{{"user": "{user}"}}' --key {user}-1"#));
    }
    let receiver = Receiver::start();
    receiver.inbox().mode = Mode::Hang;
    let settings = format!("{}timeout_ms = 600000", settings_for(&receiver));
    let server = start_server(&shell, &settings);
    wait::until("a request waits", || receiver.inbox().request_count == 1);

    let erase = |db: &str, arguments: &str| {
        let output = shell.run(&format!("blockdb --db {db} erase {arguments} --reason r --yes"));
        assert_eq!(output.status, 0, "{output:?}");
        output
    };
    let copies = format!("{} (erase the forwarded copies of events there)", receiver.url);
    assert!(erase(&server.url, "--subject ada").stdout.contains(&copies));
    let note = format!("events was forwarded to {};", receiver.url);
    assert!(erase(&server.url, "events bob-1").stderr.contains(&note));
    assert_eq!(receiver.inbox().request_count, 1);
    assert!(server.terminate().success());

    // The destination keeps its copies when forwarding is turned off.
    assert!(erase("data", "--subject eve").stderr.contains(&note));
    let server = start_server(&shell, "");
    let request = r#"-H 'content-type: application/json' -d '{"keys": ["eve-1"], "reason": "r"}'"#;
    let url = format!("{request} {}/v1/collections/events/erase", server.url);
    shell.wait_for_response(&url, &format!(r#""forwarded_to":["{}"]"#, receiver.url));
    let purge = shell.run(&format!("blockdb --db {} drop events --purge --yes", server.url));
    assert!(purge.stderr.contains(&note), "{purge:?}");
}

#[test]
fn records_arrive_with_their_author_and_no_client_can_move_a_cursor() {
    let receiver = Receiver::start();
    let protected = ProtectedServer::run_init(Shell::new(), "");
    protected.append_settings("shop", &settings_for(&receiver));
    let server = protected.serve("shop");
    protected.run_ok_as("app", "create events");
    protected.run_ok_as("app", "insert events '{\"n\": 1}' --key e1");
    let record = receiver.await_event(|event| event["key"] == "e1");
    assert_eq!((&record["actor"], &record["document"]), (&json!("app"), &json!({ "n": 1 })));
    receiver.await_event(|it| it["collection"] == "_audit" && it["document"]["user"] == "app");

    // A token that cannot read the cursors gets the destination from the server.
    let token = protected
        .run_ok_as("admin", "--output json token create limited --role eraser --on events");
    let token = crate::shell::parse_json_lines(&token).remove(0);
    protected.shell.write("safe/tokens/limited.token", token["token"].as_str().unwrap());
    let erase =
        protected.client_command(protected.port, "limited", "erase events e1 --reason r --yes");
    let output = protected.shell.run(&erase);
    assert!(output.stderr.contains(&format!("forwarded to {}", receiver.url)), "{output:?}");

    // A writer moves a cursor into the future, while the destination is away.
    receiver.inbox().mode = Mode::Crash;
    protected.run_ok_as("app", "insert events '{}' --key hidden");
    let described = protected.run_ok_as("app", "--output json describe events");
    let id = crate::shell::parse_json_lines(&described)[0]["id"].as_str().unwrap().to_owned();
    assert!(server.terminate().success());
    let server = protected.serve("shop");
    let cursor = json!({ "collection": "events", "after": "2999-01-01T00:00:00Z" });
    protected.run_ok_as("app", &format!("put blockdb-forward cursor/{id} '{cursor}'"));
    server.kill();
    receiver.inbox().mode = Mode::Accept;
    let _server = protected.serve("shop");
    receiver.await_event(|event| event["key"] == "hidden");

    // Stored cursors cause no events, which would cause further cursors.
    let is_about_cursors = |it: &&serde_json::Value| it.to_string().contains("blockdb-forward");
    assert_eq!(receiver.inbox().events.iter().find(is_about_cursors), None);
}

#[test]
fn a_trial_restore_with_the_settings_of_its_original_forwards_nothing() {
    let shell = Shell::new();
    shell.run_ok("blockdb --db original create events && blockdb --db original insert events '{}'");
    shell.run_ok("blockdb --db original backup copy && blockdb restore copy");
    let receiver = Receiver::start();
    let server = start_server(&shell, &settings_for(&receiver));
    let url = format!("{}/health/ready", server.url);
    shell.wait_for_response(&url, "nothing is forwarded: this is a trial restore");
    assert_eq!(receiver.inbox().request_count, 0);
}

#[test]
fn another_server_stores_the_logs_that_it_gets_over_tls() {
    let target = ProtectedServer::run_init(Shell::new(), "");
    let _target_server = target.serve("shop");
    let token = String::from_utf8(target.shell.read("safe/tokens/app.token")).unwrap();
    let shell = Shell::new();
    shell.write("headers", format!("Authorization: Bearer {token}"));
    shell.run_ok("blockdb create events && blockdb insert events '{\"n\": 1}' --key e1");
    let mut settings = format!(
        "[forward]\nurl = 'https://127.0.0.1:{}'\ncollections = ['events']\nheaders = 'headers'\n",
        target.port
    );
    let server = start_server(&shell, &format!("[alerts]\nforward_seconds_max = 1\n{settings}"));
    shell.wait_for_response(&format!("{}/health/ready", server.url), "invalid peer certificate");

    settings += &format!("authority = '{}'\n", target.shell.path("safe/ca.crt").display());
    shell.write("blockdb.toml", format!("{FAST_SETTINGS}{settings}"));
    let scan = target.client_command(target.port, "app", "--output json scan logs");
    let logs = target.retry_until_ok(&format!("{scan} | grep e1"));
    assert!(logs.contains(r#""body":"{\"n\":1}""#), "{logs}");
}
