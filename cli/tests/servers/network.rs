//! Tests servers that other machines can reach: TLS certificates, tokens, and clients without them. All connections use
//! loopback addresses.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "this test is a user: real processes, files and clocks"
)]

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Stdio;

use blockdb::internals::access::{AccessRequest, AccessResult, NewToken};
use blockdb::{Code, ConnectOptions, Db, Result, Timestamp, doc};
use blockdb_server::authority::{CertificateAndKey, CertificateAuthority, CertificateSubject};
use blockdb_server::node::cluster::{NodeAdminRequest, send_node_request_with_options};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{clusters, ports, wait};

use crate::shell::Shell;
use crate::shell::cluster::{Cluster, ElectionTimeout};

/// A timeout that no test reaches.
const HOUR_MS: u32 = 3_600_000;

fn error_code<T>(result: Result<T>) -> Code {
    result.map(drop).unwrap_err().code()
}

#[test]
fn five_commands_lead_to_a_server_with_tls_and_a_writer() {
    let shell = Shell::new();
    shell.run_ok("blockdb certs certs --host db.example.com");
    let server = ServerProcess::start_with(&shell.path(""), &["--certs", "certs", "--auth"]);
    let url = &server.url;
    let as_admin = format!(
        "BLOCKDB_DB={url} BLOCKDB_CA=certs/ca.crt BLOCKDB_TOKEN=data/global_metadata/admin.token blockdb"
    );
    shell.run_ok(&format!("{as_admin} token create app --role writer --expires 90d > app.token"));
    let as_app = format!("blockdb --db {url} --ca certs/ca.crt --token-file app.token");
    shell.run_ok(&format!("{as_app} create events"));
    shell.run_ok(&format!("{as_app} insert events --key e-1 '{{\"n\": 1}}'"));
    assert!(
        shell
            .run_ok(&format!("{as_app} get events e-1 --output json"))
            .contains("\"actor\":\"app\"")
    );

    let token = String::from_utf8(shell.read("app.token")).unwrap();
    let ca = shell.path("certs/ca.crt");
    let connect = |token: &str, ca: &Path| {
        let options = ConnectOptions::new().token(token);
        options.ca(ca.to_str().unwrap()).connect(url)
    };
    assert_eq!(connect(&token, &ca).unwrap().collection("events").count().unwrap(), 1);
    // The client must reject a server certificate from an unknown authority.
    shell.run_ok("blockdb certs foreign --host db.example.com");
    let error = connect(&token, &shell.path("foreign/ca.crt")).unwrap_err();
    assert!(error.detail().contains("certificate"), "{error}");
    let result_without_ca = ConnectOptions::new().token(&token).connect(url);
    assert_eq!(error_code(result_without_ca), Code::Unavailable);
    let plain_http_output =
        shell.run(&format!("blockdb --db {} stats", url.replace("https", "http")));
    assert!(
        plain_http_output.status == 1 && plain_http_output.stderr.contains(&format!("use {url}")),
        "{plain_http_output:?}"
    );

    // A client without TLS gets a message that tells it to use https.
    let mut plain_stream = TcpStream::connect(url.trim_start_matches("https://")).unwrap();
    write!(plain_stream, "GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
    let mut response = String::new();
    plain_stream.read_to_string(&mut response).unwrap();
    assert!(response.contains("begin the address with https://"), "{response}");

    // A call without a token is refused and logged.
    let refusal = shell.run(&format!("blockdb --db {url} --ca certs/ca.crt stats"));
    assert!(refusal.stderr.contains("needs a token"), "{refusal:?}");
    let is_refusal = |line: &str| {
        ["a client was refused", "needs a token", "127.0.0.1"]
            .into_iter()
            .all(|part| line.contains(part))
    };
    wait::until("the server logs the refusal", || server.log().lines().any(is_refusal));

    // No output may contain a token's secret.
    let secret = token.trim().rsplit('_').next().unwrap();
    let admin_token = String::from_utf8(shell.read("data/global_metadata/admin.token")).unwrap();
    let admin_secret = admin_token.trim().rsplit('_').next().unwrap();
    let command_line = format!(
        "BLOCKDB_TOKEN={} blockdb serve --certs certs --auth --print-config; {as_admin} token list; blockdb help; \
         {as_app} stats; blockdb --db {url} --ca certs/ca.crt --token-file {} stats",
        token.trim(),
        token.trim()
    );
    let output = shell.run(&command_line);
    let combined_output = output.stdout + &output.stderr + &server.log();
    assert!(
        combined_output.contains("client_certificates")
            && combined_output.contains("not")
            && !combined_output.contains(secret)
    );
    assert!(!combined_output.contains(admin_secret));
}

#[test]
fn tokens_certificates_and_keys_are_read_as_windows_saves_them() {
    let utf8_with_bom: fn(&str) -> Vec<u8> = |text| format!("\u{FEFF}{text}").into_bytes();
    let utf16_with_bom: fn(&str) -> Vec<u8> =
        |text| format!("\u{FEFF}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for encode in [utf8_with_bom, utf16_with_bom] {
        let shell = Shell::new();
        let save = |from: &str, to: &str| {
            let text = String::from_utf8(shell.read(from)).unwrap();
            shell.write(to, encode(&text.replace('\n', "\r\n")));
        };
        shell.run_ok("blockdb certs certs --host db.example.com");
        for (path, _) in shell.files("certs") {
            let name = format!("certs/{}", path.file_name().unwrap().to_str().unwrap());
            save(&name, &name);
        }
        shell.run_ok("blockdb certs certs --renew");
        shell.write("server.toml", encode("[auth]\r\nrequired = true\r\n"));
        let server = ServerProcess::start_with(
            &shell.path(""),
            &["--certs", "certs", "--config", "server.toml"],
        );
        save("data/global_metadata/admin.token", "admin.token");
        let url = &server.url;
        shell.run_ok(&format!(
            "blockdb --db {url} --ca certs/ca.crt --token-file admin.token token list"
        ));
    }
}

#[test]
fn an_operator_who_cannot_read_learns_how_to_check_a_hold() {
    let shell = Shell::new();
    shell.run_ok("blockdb create invoices");
    shell.run_ok("blockdb token create op --role operator > op.token");
    shell.run_ok("blockdb token create checker --role operator --role reader > checker.token");
    let server = ServerProcess::start_with(&shell.path(""), &["--auth"]);
    let command_as =
        |token: &str| format!("blockdb --db {} --token-file {token}.token", server.url);
    let set_output =
        shell.run(&format!("{} hold set invoices case-7 --key typo", command_as("op")));
    assert!(
        set_output.status == 0 && set_output.stderr.contains("`blockdb hold list invoices`"),
        "{set_output:?}"
    );
    let hold_list =
        shell.run_ok(&format!("{} hold list invoices --output json", command_as("checker")));
    assert!(hold_list.contains(r#""records":0"#), "{hold_list}");
}

#[cfg(unix)] // `blockdb-windows` tests the permissions of Windows.
#[test]
fn a_server_with_tokens_creates_a_private_folder_and_warns_of_an_open_one() {
    let shell = Shell::new();
    let warning = "run `chmod o-rwx data`";
    // Starts the server, stops it when it listens, and returns its log.
    let start_and_read_log = || {
        let mut command = shell.with_folder_and_env(std::process::Command::new("sh"));
        command.args(["-c", "umask 022; exec blockdb --db data serve --auth --listen 127.0.0.1:0"]);
        let server = ServerProcess::from_command(command);
        server.signal(blockdb_test_support::process::Signal::TERM);
        server.startup_log.clone() + &server.log_after_exit()
    };
    let first_log = start_and_read_log();
    assert!(first_log.contains("127.0.0.1:") && !first_log.contains(warning), "{first_log}");
    assert!(shell.run_ok("ls -ld data").starts_with("drwx------"));
    shell.run_ok("chmod 755 data");
    assert!(start_and_read_log().contains(warning));
    shell.run_ok("chmod o-rwx data");
    assert!(!start_and_read_log().contains(warning));
}

#[test]
fn a_server_without_authentication_warns_repeatedly() {
    let shell = Shell::new();
    let server = ServerProcess::start_with(&shell.path(""), &["--insecure"]);
    let port = server.url.rsplit(':').next().unwrap();
    let mut stream = TcpStream::connect(format!("127.0.0.1:{port}")).unwrap();
    write!(stream, "GET /health/ready HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")
        .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.contains(r#""alert":"insecure""#), "{response}");
    // A client that expects TLS learns the address to use.
    let output = shell.run(&format!("blockdb --db https://127.0.0.1:{port} stats"));
    let advice = format!("use http://127.0.0.1:{port}");
    assert!(output.status == 1 && output.stderr.contains(&advice), "{output:?}");
}

/// Starts a server with TLS that gives a handshake `header_read_ms`. Its other limits end no connection of the test.
fn serve_with_handshake_timeout(shell: &Shell, header_read_ms: u32) -> ServerProcess {
    shell.run_ok("blockdb certs certs");
    let limits = format!(
        "[limits]\nconnections_per_address_max = 1000\nidle_ms = {HOUR_MS}\nheader_read_ms = {header_read_ms}\n"
    );
    shell.write("many.toml", limits);
    ServerProcess::start_with(
        &shell.path(""),
        &["--certs", "certs", "--auth", "--config", "many.toml"],
    )
}

/// Opens 500 connections. Half of them send the beginning of a TLS handshake, and the others send nothing.
fn connect_silent_clients(server: &ServerProcess) -> Vec<TcpStream> {
    let address = server.url.trim_start_matches("https://");
    let connect = |number: u32| {
        let mut stream = TcpStream::connect(address).unwrap();
        if number.is_multiple_of(2) {
            stream.write_all(&[22, 3, 1, 2, 0, 1, 0]).unwrap();
        }
        stream
    };
    (0..500).map(connect).collect()
}

#[test]
fn clients_that_stop_in_the_handshake_do_not_delay_others() {
    let shell = Shell::new();
    let server = serve_with_handshake_timeout(&shell, HOUR_MS);
    let token = shell.path("data/global_metadata/admin.token");
    let ca = shell.path("certs/ca.crt");
    let options = ConnectOptions::new().token(token.to_str().unwrap()).ca(ca.to_str().unwrap());
    let db = options.connect(&server.url).unwrap();
    let silent = connect_silent_clients(&server);
    for _ in 0..100 {
        db.verifier_key().unwrap();
    }
    options.connect(&server.url).unwrap();

    // The server has served the old and the new client while all these handshakes were open.
    for mut stream in silent {
        stream.set_nonblocking(true).unwrap();
        assert_eq!(stream.read(&mut [0; 64]).unwrap_err().kind(), ErrorKind::WouldBlock);
    }
}

#[test]
fn clients_that_stop_in_the_handshake_are_disconnected() {
    let shell = Shell::new();
    let server = serve_with_handshake_timeout(&shell, 500);
    for mut stream in connect_silent_clients(&server) {
        stream.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
        let mut received = Vec::new();
        if let Err(error) = stream.read_to_end(&mut received) {
            let is_timeout = matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut);
            assert!(!is_timeout, "the connection is still open");
        }
        assert!(received.len() < 64, "{received:?}");
    }
}

#[test]
fn renewed_certificates_are_used_without_a_restart_and_expired_ones_are_refused() {
    let shell = Shell::new();
    shell.run_ok("blockdb certs certs");
    shell.run_ok("blockdb certs next");
    let variables = [("BLOCKDB_HEALTH_INTERVAL_MS", "200")];
    let mut server =
        ServerProcess::start_with_env(&shell.path(""), &["--certs", "certs", "--auth"], &variables);
    let url = server.url.clone();
    let token = shell.path("data/global_metadata/admin.token");
    let connect = |ca: &str| {
        let ca = shell.path(ca);
        let options = ConnectOptions::new().token(token.to_str().unwrap());
        options.ca(ca.to_str().unwrap()).connect(&url)
    };
    connect("certs/ca.crt").unwrap();
    // The server keeps its certificate if the new file is invalid, and raises an alert.
    let valid_certificate = shell.read("certs/server.crt");
    shell.write("certs/server.crt", "nonsense");
    server.await_log_line(r#""alert":"certificate""#);
    shell.write("certs/server.crt", &valid_certificate);
    connect("certs/ca.crt").unwrap();

    shell.run_ok("cp certs/ca.crt old.crt; cp next/* certs/");
    wait::until_ok("the server uses the next certificate", || connect("next/ca.crt"));
    assert_eq!(error_code(connect("old.crt")), Code::Unavailable);

    write_expired_certificates(&shell, "next");
    shell.run_ok("cp expired/server.key expired/server.crt certs/");
    wait::until("the server uses the expired certificate", || connect("next/ca.crt").is_err());
    assert_eq!(error_code(connect("next/ca.crt")), Code::Unavailable);
}

#[test]
fn a_server_can_demand_certificates_of_its_clients() {
    let shell = Shell::new();
    shell.run_ok("blockdb certs certs; blockdb certs foreign");
    shell.write("tls.toml", "[tls]\nclient_certificates = true\n");
    let arguments = ["--certs", "certs", "--auth", "--config", "tls.toml"];
    let server = ServerProcess::start_with(&shell.path(""), &arguments);
    let path_text = |name: &str| shell.path(name).to_str().unwrap().to_owned();
    let options = || {
        let options = ConnectOptions::new().impatient().ca(&path_text("certs/ca.crt"));
        options.token(&path_text("data/global_metadata/admin.token"))
    };
    let options_with = |folder: &str| {
        let pair =
            ["crt", "key"].map(|extension| path_text(&format!("{folder}/client.{extension}")));
        options().client_certificate(&pair[0], &pair[1])
    };
    let connect_with = |folder: &str| options_with(folder).connect(&server.url);
    connect_with("certs").unwrap();
    // A call of this client must fail later, and it is repeated until its timeout.
    let with_short_timeout = options_with("certs").timeout_ms(1000);
    let open_connection =
        wait::until_ok("the client connects", || with_short_timeout.connect(&server.url));
    assert_eq!(error_code(connect_with("foreign")), Code::Unavailable);
    write_expired_certificates(&shell, "certs");
    assert_eq!(error_code(connect_with("expired")), Code::Unavailable);
    let no_certificate_error = options().connect(&server.url).unwrap_err();
    assert_eq!(no_certificate_error.code(), Code::Unavailable);
    assert!(
        no_certificate_error.detail().contains("BLOCKDB_CLIENT_CERTIFICATE"),
        "{no_certificate_error}"
    );

    // A new authority ends the connections of clients with certificates of the old one.
    shell.run_ok("mkdir own; cp certs/client.* own; cp foreign/* certs/");
    wait::until_ok("the server uses the new authority", || connect_with("certs"));
    wait::until("the old connection has ended", || open_connection.verifier_key().is_err());
    assert_eq!(error_code(connect_with("own")), Code::Unavailable);
}

#[test]
fn a_renewal_without_the_key_of_the_authority_names_the_option_that_finds_it() {
    let shell = Shell::new();
    shell.run_ok("blockdb certs certs");
    shell.run_ok("mkdir safe && cp certs/ca.crt safe && mv certs/ca.key safe");
    let ca_certificate = shell.read("certs/ca.crt");
    let first_certificate = shell.read("certs/server.crt");
    let refusal = shell.run("blockdb certs certs --renew");
    assert!(refusal.status != 0 && refusal.stderr.contains("with --authority"), "{refusal:?}");
    shell.run_ok("blockdb certs certs --renew --authority safe");
    assert_eq!(shell.read("certs/ca.crt"), ca_certificate);
    assert_ne!(shell.read("certs/server.crt"), first_certificate);
}

#[test]
fn a_renewed_certificate_keeps_its_names() {
    let shell = Shell::new();
    let names = || {
        blockdb_server::subject_alt_names("server.crt", &shell.read("certs/server.crt")).unwrap()
    };
    shell.run_ok("blockdb certs certs --host db.example.com --host 10.0.0.5");
    let names_before = names();
    let first_certificate = shell.read("certs/server.crt");
    assert!(names_before.iter().any(|name| name == "db.example.com"), "{names_before:?}");
    shell.run_ok("blockdb certs certs --renew");
    assert_eq!(names(), names_before);
    assert_ne!(shell.read("certs/server.crt"), first_certificate);
    shell.run_ok("blockdb certs certs --renew --host other.example.com");
    let names_after = names();
    assert!(
        names_after.iter().any(|name| name == "localhost")
            && !names_after.contains(&names_before[0]),
        "{names_after:?}"
    );
}

/// Writes expired certificates, signed by the authority in `folder`, to the folder "expired".
fn write_expired_certificates(shell: &Shell, folder: &str) {
    shell.run_ok(&format!("cp -r {folder} expired"));
    let read = |name: &str| String::from_utf8(shell.read(&format!("{folder}/{name}"))).unwrap();
    let identity = CertificateAndKey { certificate: read("ca.crt"), key: read("ca.key") };
    let long_ago = Timestamp::parse("2001-01-02T00:00:00Z").unwrap();
    let authority = CertificateAuthority::load("ca.crt", &identity, long_ago).unwrap();
    let hosts = ["127.0.0.1".to_owned()];
    for (kind, subject) in [
        ("server", CertificateSubject::Server(&hosts)),
        ("node", CertificateSubject::Node),
        ("client", CertificateSubject::Client),
    ] {
        let identity = authority.sign(subject, long_ago, 364).unwrap();
        shell.write(&format!("expired/{kind}.key"), identity.key);
        shell.write(&format!("expired/{kind}.crt"), identity.certificate);
    }
}

#[test]
fn nodes_encrypt_their_connections_and_accept_no_strangers() {
    let shell = Shell::new();
    shell.run_ok("blockdb certs certs; blockdb certs foreign");
    let certs = shell.path("certs");
    let ca = certs.join("ca.crt").to_str().unwrap().to_owned();
    let mut cluster = Cluster::start_with(&shell.path(""), Some(&certs), |db| {
        db.create_collection("events", Default::default()).unwrap();
        let roles = ["writer", "operator", "auditor"].map(str::to_owned).to_vec();
        let new_token = NewToken { name: "app".to_owned(), roles, ..NewToken::default() };
        let AccessResult::Issued(issued) =
            db.manage_access(&AccessRequest::CreateToken(new_token)).unwrap()
        else {
            panic!("no token");
        };
        ConnectOptions::new().token(&issued.token).ca(&ca)
    });
    let db: Db = cluster.connect_options.connect(&cluster.urls()).unwrap();
    let events = db.collection("events");
    let leader = cluster.leader();
    // This node forwards the request, with its token, to the leader.
    let follower_node = (1..=3).find(|node| *node != leader).unwrap();
    let via_follower =
        cluster.connect_options.connect(&cluster.url(follower_node)).unwrap().collection("events");
    assert_eq!(via_follower.insert(("e-1", doc! {})).unwrap().actor.as_deref(), Some("app"));
    // The audit log also has operations on followers, with the addresses of the client and of the node.
    send_node_request_with_options(
        &cluster.url(follower_node),
        NodeAdminRequest::Drain,
        &cluster.connect_options,
    )
    .unwrap();
    let audit_events: Vec<String> = {
        let audit_collection =
            cluster.connect_options.connect(&cluster.urls()).unwrap().collection("_audit");
        audit_collection.scan(..).all().unwrap().iter().map(|one| one.document.to_json()).collect()
    };
    let is_recorded = |word: &str| audit_events.iter().any(|event| event.contains(word));
    assert!(
        is_recorded(r#""operation":"drain""#) && is_recorded("forwarded by 127.0.0.1"),
        "{audit_events:?}"
    );
    let result_without_token = ConnectOptions::new().ca(&ca).connect(&cluster.url(follower_node));
    assert_eq!(error_code(result_without_token), Code::Unauthenticated);
    cluster.kill(leader);
    events.insert(("e-2", doc! {})).unwrap();
    assert_eq!(events.count().unwrap(), 2);
    cluster.start_node(leader);

    // A machine cannot join with certificates of another authority, with those of a client, or with expired ones.
    let peer = send_node_request_with_options(
        &cluster.url(follower_node),
        NodeAdminRequest::Status,
        &cluster.connect_options,
    )
    .unwrap()
    .nodes[0]
        .peer_address
        .clone();
    shell.run_ok("mkdir client; cp certs/* client; cp certs/client.crt client/node.crt; cp certs/client.key client/node.key");
    write_expired_certificates(&shell, "certs");
    for certs in ["foreign", "client", "expired"] {
        let listen = ports::reserve_address();
        let peer_listen = ports::reserve_address();
        let mut command = shell.blockdb_command(&format!(
            "--db joined serve --certs {certs} --auth --join {peer} --listen {listen} --peer-listen {peer_listen}"
        ));
        let mut untrusted_node = command.stderr(Stdio::piped()).spawn().unwrap();
        // A refused node tries again for a minute, so the test reads only the result of its first attempt.
        let mut log = BufReader::new(untrusted_node.stderr.take().unwrap()).lines();
        let result = log.find_map(|line| {
            let line = line.unwrap();
            ["cannot join", "joined;", "error:"].iter().any(|it| line.contains(it)).then_some(line)
        });
        untrusted_node.kill().unwrap();
        untrusted_node.wait().unwrap();
        assert!(
            result.as_ref().is_some_and(|line| !line.contains("joined;")),
            "{certs}: {result:?}"
        );
        assert!(!shell.path("joined/shard/0/restart").exists(), "{certs}");
    }
}

#[test]
fn nodes_with_different_master_keys_copy_records_and_no_file_shows_them() {
    clusters::lock_exclusive_cluster_run();
    let shell = Shell::new();
    let addresses = [(); 4].map(|()| ports::reserve_address());
    let command_on = |node: &str| format!("BLOCKDB_MASTER_KEY={node}/key blockdb --db {node}/data");
    let start = |node: &str, arguments: &[&str]| {
        let variables = [("BLOCKDB_MASTER_KEY", "key"), ElectionTimeout::Long.env_variable()];
        ServerProcess::start_with_env(&shell.path(node), arguments, &variables)
    };
    shell.run_ok("mkdir a b && blockdb key master > a/key && blockdb key master > b/key");
    let (a, b) = (command_on("a"), command_on("b"));
    shell.run_ok(&format!("{a} create notes && {a} configure notes compression=none"));
    shell.run_ok(&format!("{a} insert notes --key copied '{{\"text\":\"marked text\"}}'"));
    shell.run_ok(&format!(
        "{a} cluster init --listen {} --peer-listen {}",
        addresses[0], addresses[1]
    ));
    let first = start("a", &["--listen", &addresses[0]]);
    let second = start(
        "b",
        &["--join", &addresses[1], "--listen", &addresses[2], "--peer-listen", &addresses[3]],
    );
    let client = format!("blockdb --db http://{}", addresses[2]);
    shell.run_ok(&format!("{client} insert notes --key logged '{{\"text\":\"marked text\"}}'"));
    shell.run_ok(&format!("{client} seal notes"));
    wait::until("the second node has both records", || {
        let report = shell.run(&format!("{b} --output json verify notes")).stdout;
        report.contains("\"records\":2")
    });
    // Killed nodes leave their logs as they are.
    second.kill();
    first.kill();
    for (path, bytes) in [shell.files("a"), shell.files("b")].concat() {
        assert!(!String::from_utf8_lossy(&bytes).contains("marked text"), "{}", path.display());
    }
    shell.run_ok(&format!("{a} verify && {b} verify"));
    let wrong_key_output = shell.run("BLOCKDB_MASTER_KEY=a/key blockdb --db b/data scan notes");
    assert!(wrong_key_output.stderr.contains("wrong master key"), "{wrong_key_output:?}");
}
