//! The client against a real server. Logins are compared with those of `psql`.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "tests use real files")]

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

use blockdb::{Code, Error, Result};
use blockdb_postgres::client::{
    Address, Connection, ConnectionMode, quote_identifier, quote_literal,
};
use blockdb_test_support::postgres::PostgresServer;
use blockdb_test_support::wait;

fn parse(text: &str) -> Result<Address> {
    Address::parse_with_env(text, |name| (name == "USER").then(|| "ada".to_owned()))
}

fn connect(text: &str, mode: ConnectionMode) -> Result<Connection> {
    Connection::connect(&parse(text)?, mode)
}

fn query_one(connection: &mut Connection, sql: &str) -> String {
    connection.query(sql).unwrap().remove(0).remove(0).unwrap()
}

/// Logs in with both clients, and returns whether the connection has TLS. Both have their home in
/// the server's folder, which `~` in `parameters` means.
fn log_in(server: &PostgresServer, parameters: &str) -> Result<bool> {
    const SQL: &str = "SELECT ssl FROM pg_catalog.pg_stat_ssl WHERE pid = pg_backend_pid()";
    let home = server.folder().to_str().unwrap();
    let port = server.port();
    let parameters = parameters.replace('~', home);
    let text = format!("host=127.0.0.1 port={port} dbname=postgres user=postgres {parameters}");
    let address = Address::parse_with_env(&text, |name| (name == "HOME").then(|| home.to_owned()))?;
    let our_result = Connection::connect(&address, ConnectionMode::Sql)
        .map(|mut it| query_one(&mut it, SQL) == "t");
    let psql = server.command("psql").args(["-XAtwc", SQL, &text]).output().unwrap();
    let psql_result = psql.status.success().then(|| psql.stdout == b"t\n");
    let psql_stderr = String::from_utf8_lossy(&psql.stderr);
    assert_eq!(
        our_result.as_ref().ok(),
        psql_result.as_ref(),
        "{parameters}\nours: {our_result:?}\npsql: {psql_stderr}"
    );
    our_result
}

#[track_caller]
fn assert_login_refused(server: &PostgresServer, parameters: &str, cause: &str) {
    let error = log_in(server, parameters).unwrap_err();
    assert!(!error.retryable() && error.detail().contains(cause), "{error}");
}

fn set_mode(server: &PostgresServer, name: &str, mode: u32) {
    fs::set_permissions(server.folder().join(name), fs::Permissions::from_mode(mode)).unwrap();
}

#[test]
fn both_forms_of_an_address_and_the_environment_name_a_database() {
    for (text, expected) in [
        ("postgres://bo:s%40cret@db:6000/shop?sslmode=require", "bo@db:6000/shop"),
        ("postgres://a:1,[::1],c/d?target_session_attrs=read-write", "ada@a:1,[::1]:5432,c:5432/d"),
        ("host=a,b port=7", "ada@a:7,b:7/ada"),
        ("postgresql://[::1]:6000", "ada@[::1]:6000/ada"),
        ("postgres://bo:a?b:c#@db/a%20b?port=1", "bo@db:1/a%20b"),
        ("postgres:///shop?host=/run/pg&user=bo@x", "bo%40x@%2Frun%2Fpg:5432/shop"),
        (r"host = db dbname='a \'b' password='s cret' user=b\ o", "b%20o@db:5432/a%20%27b"),
    ] {
        let address = parse(text).unwrap();
        assert_eq!(
            format!("{address} {address:?}"),
            format!("postgres://{expected} postgres://{expected}")
        );
    }
    let variables = [("PGHOST", "db"), ("PGUSER", "bo"), ("PGDATABASE", "other")];
    let variable = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
    let address = Address::parse_with_env("dbname=shop", variable).unwrap();
    assert_eq!((address.user(), address.database()), ("bo", "shop"));
    let error =
        Address::parse_with_env("user=a", |name| (name == "PGSERVICE").then(|| "a".to_owned()));
    assert!(error.unwrap_err().detail().contains("PGSERVICE"));
}

#[test]
fn a_refused_address_names_its_fault_and_never_the_password() {
    for (text, cause) in [
        ("postgres://bo:hunter@hunter@db/shop", "%40"),
        ("postgres://bo:12/hunter@db/shop", "%2F"),
        ("postgres://bo:12/a?hunter=a@db/shop", "%2F"),
        ("postgres://bo:hunter%zz@db", "hexadecimal"),
        ("postgres://bo:hunter/shop", "port"),
        ("postgres://db?password=hunter@hunter", "%40"),
        ("postgres://db?password=a&hunter=b", "after the password"),
        ("postgres://bo:hunter@db?sslmod=require", "\"sslmod\""),
        ("postgres://bo:hunter@db?sslmode=on", "verify-full"),
        ("postgres://bo:hunter@db?sslcrl=a", "sslcrl"),
        ("postgres://bo:hunter@a,b/shop?port=1,2,3", "different lengths"),
        ("postgres://bo:hunter@a/shop?target_session_attrs=standby", "read-write"),
        ("postgres://db?sslrootcert=system&sslmode=require", "verify-full"),
        ("mysql://bo:hunter@db?a=b", "postgres://"),
        ("password=a hunter", "single quotes"),
        ("password='hunter", "not closed"),
        ("user= password=hunter", "no value"),
    ] {
        let error = parse(text).unwrap_err().to_string();
        assert!(error.contains(cause) && !error.contains("hunter"), "{text}: {error}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn passwords_work_as_in_psql() {
    let mut server = PostgresServer::start();
    server.psql(
        r"CREATE USER scram PASSWORD 'é:\x'; CREATE USER plain PASSWORD 'p';
          SET password_encryption = md5; CREATE USER old PASSWORD 'o';",
    );
    server
        .set_auth_rules(&["host all plain 127.0.0.1/32 password", "host all all 127.0.0.1/32 md5"]);
    server.restart();
    for login in [r"user=scram password=é:\\x", "user=plain password=p", "user=old password=o"] {
        assert!(!log_in(&server, login).unwrap());
        assert_login_refused(&server, &format!("{login}x"), "password authentication failed");
        assert_login_refused(
            &server,
            &format!("{login} channel_binding=require"),
            "channel_binding",
        );
    }
    assert!(!log_in(&server, "host=~ sslmode=require").unwrap());
    assert_login_refused(&server, "sslmode=require", "does not offer TLS");
    assert_login_refused(&server, "host=~ dbname=missing", "does not exist");
    assert_login_refused(&server, "user=scram", "PGPASSWORD");

    let lines = "#*:*:*:*:no\n*:1:*:scram:no\n127.0.0.1:*:postgres:scram:é\\:\\\\x\r\n*:*:*:*:o";
    fs::write(server.folder().join(".pgpass"), lines).unwrap();
    set_mode(&server, ".pgpass", 0o640);
    assert_login_refused(&server, "user=scram", "chmod 600");
    set_mode(&server, ".pgpass", 0o600);
    log_in(&server, "user=scram").unwrap();
    log_in(&server, "user=old").unwrap();
    assert_login_refused(&server, "user=old passfile=~/missing", "missing");
}

/// Creates certificates. Without extensions, OpenSSL 3.0 writes version 1, as for PostgreSQL's manual.
const CREATE_CERTIFICATES_SCRIPT: &str = r#"set -e
key() { openssl ecparam -name prime256v1 -genkey -noout -out $1.key; chmod 600 $1.key; }
own() { [ -f $1.key ] || key $1; openssl req -new -x509 -key $1.key -subj /CN=$2 -out $1.crt; }
issue() {
  key $1; printf "$4" > $1.ext
  openssl req -new -key $1.key -subj /CN=$2 | openssl x509 -req -CA $3.crt -CAkey $3.key \
    ${6:--CAcreateserial} -days ${5:-9} ${4:+-extfile $1.ext} -out $1.crt
  [ $3 = root ] || cat $3.crt >> $1.crt
}
CA='basicConstraints=critical,CA:true\n'
openssl ecparam -name secp521r1 -genkey -noout -out rare.key; own rare db.test
own root root; own false root; openssl genrsa -out own.key 2048; own own db.test
issue middle middle root "$CA"; issue manual db.test middle; issue client postgres root
issue named db.test root 'subjectAltName=DNS:*.db.test,IP:127.0.0.1'
issue expired db.test root '' -1; issue lapsed lapsed root "$CA" -1; issue late db.test lapsed
issue forged db.test named; issue purpose db.test root 'extendedKeyUsage=clientAuth'
issue strange db.test root '1.2.3.4=critical,ASN1:NULL'
issue last last root 'basicConstraints=CA:true,pathlen:0'; issue extra extra last "$CA"
issue long db.test extra; issue narrow narrow root "${CA}nameConstraints=permitted;DNS:db.test"
issue inside a narrow 'subjectAltName=DNS:db.test'; issue outside a narrow 'subjectAltName=DNS:x.test'
issue loose loose root 'basicConstraints=DER:30:03:01:01:01\nkeyUsage=DER:03:04:00:04:00:00' 36500
UUID=2.25.329800735698586629295641978511506172918
issue odd db.test loose "$UUID=ASN1:NULL\nextendedKeyUsage=$UUID,serverAuth\nsubjectAltName=email:é@db.test" 9 \
  "-set_serial 0x$(printf '7f%.0s' $(seq 30))"
"#;

fn restart_with_certificate(server: &mut PostgresServer, name: &str) {
    for (from, to) in [(name, "server"), ("root", "root")] {
        for kind in ["crt", "key"] {
            let content = fs::read(server.folder().join(format!("{from}.{kind}"))).unwrap();
            server.write_data_file(&format!("{to}.{kind}"), content);
        }
    }
    server.restart();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn tls_accepts_and_refuses_the_same_certificates_as_psql() {
    let mut server = PostgresServer::start();
    let script_output = Command::new("sh")
        .args(["-c", CREATE_CERTIFICATES_SCRIPT])
        .current_dir(server.folder())
        .output();
    assert!(script_output.as_ref().unwrap().status.success(), "{script_output:?}");
    server.psql("CREATE USER ada PASSWORD 'a'; CREATE USER plain");
    server.configure(&["ssl = on", "ssl_ca_file = 'root.crt'"]);
    server.set_auth_rules(&[
        "hostssl all ada 127.0.0.1/32 scram-sha-256",
        "hostnossl all plain 127.0.0.1/32 trust",
        "hostssl all postgres 127.0.0.1/32 cert",
    ]);
    let ada_login =
        |rest: &str| format!("user=ada password=a hostaddr=127.0.0.1 host=db.test {rest}");
    let verify_full_login =
        |rest: &str| ada_login(&format!("sslmode=verify-full sslrootcert=~/root.crt {rest}"));

    // The modes, with a certificate that is its own root.
    restart_with_certificate(&mut server, "own");
    for mode in ["", "sslmode=allow", "sslmode=require", "channel_binding=require"] {
        assert!(log_in(&server, &ada_login(mode)).unwrap());
    }
    assert!(log_in(&server, &verify_full_login("sslrootcert=~/own.crt")).unwrap());
    assert!(!log_in(&server, "user=plain").unwrap());
    assert_login_refused(&server, &ada_login("sslmode=disable"), "pg_hba.conf");
    assert_login_refused(&server, &ada_login("password=b"), "password authentication failed");
    assert_login_refused(&server, &ada_login("sslmode=verify-ca"), "root.crt does not exist");
    assert_login_refused(&server, &verify_full_login("sslmode=require"), "no trusted root");

    // A chain as in the manual, and the client's certificate.
    restart_with_certificate(&mut server, "manual");
    assert!(log_in(&server, &verify_full_login("")).unwrap());
    assert!(log_in(&server, &verify_full_login("sslmode=verify-ca host=x.test")).unwrap());
    assert_login_refused(&server, &verify_full_login("host=x.test"), "not for \"x.test\"");
    for root in ["false", "middle", "manual"] {
        let outcome = log_in(&server, &verify_full_login(&format!("sslrootcert=~/{root}.crt")));
        assert!(outcome.unwrap_err().detail().contains("no trusted root"));
    }
    let client = "sslmode=require sslcert=~/client.crt sslkey=~/client.key";
    assert!(log_in(&server, client).unwrap());
    assert_login_refused(&server, "sslmode=require", "certificate");
    assert_login_refused(&server, &format!("{client} sslkey=~/root.key"), "is not the key");
    assert_login_refused(
        &server,
        "sslmode=require sslcert=~/own.crt sslkey=~/own.key",
        "refuses TLS",
    );
    set_mode(&server, "client.key", 0o644);
    assert_login_refused(&server, client, "chmod 600");

    // Alternative names replace the common name. From here on, the server has only TLS 1.2.
    server.configure(&["ssl_max_protocol_version = 'TLSv1.2'"]);
    restart_with_certificate(&mut server, "named");
    for host in ["A.db.test", "127.0.0.1"] {
        assert!(log_in(&server, &verify_full_login(&format!("host={host}"))).unwrap());
    }
    for host in ["db.test", "a.b.db.test", "127.0.0.2"] {
        assert_login_refused(&server, &verify_full_login(&format!("host={host}")), "not for");
    }
    for (name, cause) in [
        ("expired", "it has expired"),
        ("late", "issuer has expired"),
        ("forged", "not allowed"),
        ("long", "not allowed"),
        ("purpose", "excludes servers"),
        ("strange", "critical"),
        ("outside", "NameConstraint"),
    ] {
        restart_with_certificate(&mut server, name);
        assert_login_refused(&server, &verify_full_login("sslmode=verify-ca"), cause);
    }
    // OpenSSL accepts more than RFC 5280 and `x509_cert::Certificate` do.
    restart_with_certificate(&mut server, "odd");
    assert!(log_in(&server, &verify_full_login("")).unwrap());
    restart_with_certificate(&mut server, "inside");
    fs::create_dir(server.folder().join(".postgresql")).unwrap();
    fs::copy(server.folder().join("root.crt"), server.folder().join(".postgresql/root.crt"))
        .unwrap();
    assert!(log_in(&server, &ada_login("sslmode=verify-full")).unwrap());

    // Where only this client lacks an algorithm, it does not go on without TLS.
    restart_with_certificate(&mut server, "rare");
    let error =
        connect(&server.url_for_user_and_database("plain", "postgres"), ConnectionMode::Sql)
            .err()
            .unwrap();
    assert!(error.code() == Code::Unsupported && error.detail().contains("P-256"), "{error}");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_session_survives_errors_of_statements_and_reports_outages_as_retryable() {
    let mut server = PostgresServer::start();
    let mut connection = connect(&server.url(), ConnectionMode::Sql).unwrap();
    assert_eq!(connection.server_version().to_string(), server.psql("SHOW server_version_num"));
    let tricky_text = "a'\"\\; --";
    let rows = connection.query(&format!(
        "SELECT {} AS {}, NULL, ''",
        quote_literal(tricky_text),
        quote_identifier(tricky_text)
    ));
    assert_eq!(rows.unwrap(), [[Some(tricky_text.to_owned()), None, Some(String::new())]]);
    assert!(!connection.query("SELECT * FROM missing").unwrap_err().retryable());
    assert_eq!(connection.last_sqlstate(), Some("42P01"));
    assert_eq!(query_one(&mut connection, "SELECT repeat('a', 3000000)").len(), 3_000_000);
    assert_eq!(connection.last_sqlstate(), None);

    // A reader that stops does not wait for the remaining rows.
    let endless = "SELECT generate_series(1, 1000000000000)";
    let stopped = connection.query_each(endless, |_| Err(Error::invalid("enough")));
    assert_eq!(stopped.unwrap_err().detail(), "enough");
    assert!(connection.query("SELECT 1").is_err());

    let assert_unavailable =
        |error: Option<Error>| assert_eq!(error.unwrap().code(), Code::Unavailable);
    let mut connection = connect(&server.url(), ConnectionMode::Sql).unwrap();
    assert_unavailable(
        connection.query("SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(9)").err(),
    );
    server.psql("CREATE USER limited CONNECTION LIMIT 0");
    assert_unavailable(
        connect(&server.url_for_user_and_database("limited", "postgres"), ConnectionMode::Sql)
            .err(),
    );
    let mut connection = connect(&server.url(), ConnectionMode::Sql).unwrap();
    server.psql("CREATE TABLE kept AS SELECT 7");
    server.kill();
    assert_unavailable(connection.query("SELECT 1").err());
    server.restart();
    assert_eq!(server.psql("TABLE kept"), "7");

    let silent_listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("postgres://{}?connect_timeout=1", silent_listener.local_addr().unwrap());
    assert_unavailable(connect(&url, ConnectionMode::Sql).err());
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_stream_carries_messages_both_ways_until_the_server_ends() {
    const START_REPLICATION_COMMAND: &str =
        "START_REPLICATION SLOT s LOGICAL 0/0 (proto_version '1', publication_names 'p')";
    let mut server = PostgresServer::start();
    server.psql("CREATE TABLE t (a text); CREATE PUBLICATION p FOR TABLE t");
    let mut stream = connect(&server.url(), ConnectionMode::Replication).unwrap();
    assert!(!stream.start_copy_both(START_REPLICATION_COMMAND).unwrap_err().retryable());
    assert_eq!(stream.last_sqlstate(), Some("42704"));
    stream.query("CREATE_REPLICATION_SLOT s LOGICAL pgoutput").unwrap();
    stream.start_copy_both(START_REPLICATION_COMMAND).unwrap();
    let mut second = connect(&server.url(), ConnectionMode::Replication).unwrap();
    assert!(second.start_copy_both(START_REPLICATION_COMMAND).unwrap_err().retryable());

    server.psql("INSERT INTO t VALUES (repeat('a', 1000000))");
    let receive_next = |stream: &mut Connection| stream.receive(wait::TIMEOUT);
    while receive_next(&mut stream).unwrap().unwrap().len() < 1_000_000 {}
    while stream.receive(Duration::from_millis(100)).unwrap().is_some() {}
    while stream.receive(Duration::ZERO).unwrap().is_some() {}
    // A status with zero positions, which asks for an answer.
    stream.send(&[&b"r"[..], &[0; 32], &[1]].concat()).unwrap();
    while receive_next(&mut stream).unwrap().unwrap()[0] != b'k' {}
    server.kill();
    let error = std::iter::repeat_with(|| receive_next(&mut stream)).find_map(Result::err).unwrap();
    assert_eq!(error.code(), Code::Unavailable);
}
