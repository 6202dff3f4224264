//! Restores next to a database that is still in use, and from a bucket. A few lines here play the bucket.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "a test with real processes")]

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};

use blockdb::{Code, Db, doc};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::wait;

use crate::shell::Shell;

/// The bucket `b` in memory.
#[derive(Default)]
struct FakeBucket {
    objects: BTreeMap<String, Vec<u8>>,
    /// After this number of parts, the next request for one gets no answer, and the sender is notified.
    stall_after_parts: Option<(usize, Sender<TcpStream>)>,
}

impl FakeBucket {
    fn handle_request(&mut self, mut stream: TcpStream) -> Option<()> {
        let mut reader = BufReader::new(stream.try_clone().ok()?);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let header_lines: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let length = header_lines.iter().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        reader.read_exact(&mut body).ok()?;
        let [method, path, _] = header_lines.first()?.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let key = path.trim_start_matches("/b/").to_owned();
        if method == "GET"
            && key.contains("/parts/")
            && let Some((remaining_parts, notify)) = self.stall_after_parts.take()
        {
            if remaining_parts == 0 {
                return notify.send(stream).ok();
            }
            self.stall_after_parts = Some((remaining_parts - 1, notify));
        }
        let is_conditional = header_lines.iter().any(|line| line.starts_with("if-none-match: "));
        let (status, content) = match (method, path.split_once("prefix=")) {
            ("PUT", _) if is_conditional && self.objects.contains_key(&key) => (412, Vec::new()),
            ("PUT", _) => {
                (200, self.objects.insert(key, body).map(|_| Vec::new()).unwrap_or_default())
            }
            ("DELETE", _) => {
                (204, self.objects.remove(&key).map(|_| Vec::new()).unwrap_or_default())
            }
            (_, Some((_, prefix))) => {
                let prefix = prefix.replace("%2F", "/");
                let matching_objects =
                    self.objects.iter().filter(|(key, _)| key.starts_with(&prefix));
                let time = "<LastModified>2026-01-01T00:00:00Z</LastModified>";
                let rows = matching_objects.map(|(key, it)| {
                    format!("<Contents><Key>{key}</Key>{time}<Size>{}</Size></Contents>", it.len())
                });
                (
                    200,
                    format!("<ListBucketResult>{}</ListBucketResult>", rows.collect::<String>())
                        .into(),
                )
            }
            _ => self.objects.get(&key).map_or((404, Vec::new()), |found| (200, found.clone())),
        };
        let fixed_headers =
            "etag: \"1\"\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT\r\nconnection: close";
        let response_headers = format!(
            "HTTP/1.1 {status} X\r\n{fixed_headers}\r\ncontent-length: {}\r\n\r\n",
            content.len()
        );
        stream.write_all(&[response_headers.as_bytes(), &content].concat()).ok()
    }
}

/// Starts a bucket. Returns it, and the variables of a process that uses it.
fn start_fake_bucket() -> (Arc<Mutex<FakeBucket>>, Vec<(&'static str, String)>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let bucket = Arc::<Mutex<FakeBucket>>::default();
    let variables = vec![
        ("AWS_ENDPOINT_URL_S3", format!("http://{}", listener.local_addr().unwrap())),
        ("AWS_ACCESS_KEY_ID", "key".to_owned()),
        ("AWS_SECRET_ACCESS_KEY", "secret".to_owned()),
    ];
    let server_bucket = bucket.clone();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            server_bucket.lock().unwrap().handle_request(stream.unwrap());
        }
    });
    (bucket, variables)
}

/// Serves the database of `shell`, with backups in `backup_location`.
fn serve(
    shell: &Shell,
    backup_location: &str,
    variables: &[(&'static str, String)],
) -> ServerProcess {
    let mut all_variables = vec![("BLOCKDB_BACKUP_PLACE", backup_location)];
    all_variables.extend(variables.iter().map(|(name, value)| (*name, value.as_str())));
    ServerProcess::start_with_env(&shell.path(""), &[], &all_variables)
}

/// Inserts a record, and makes the next scheduled backup.
fn back_up(server: &ServerProcess, key: &str) -> blockdb::Result<()> {
    let db = Db::connect(&server.url)?;
    db.collection("default").insert((key, doc! {}))?;
    db.backup("").map(drop)
}

/// Runs `blockdb`. Returns whether it has succeeded, and its messages.
fn run(shell: &Shell, arguments: &str, variables: &[(&'static str, String)]) -> (bool, String) {
    let output = shell.blockdb_command(arguments).envs(variables.iter().cloned()).output().unwrap();
    (output.status.success(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn a_restored_database_continues_the_scheduled_backups_of_its_original_only_if_a_setting_names_it()
{
    let (_, variables) = start_fake_bucket();
    let folder = Shell::new();
    for backup_location in [folder.path("backup").to_str().unwrap(), "s3://b/shop"] {
        let original = Shell::new();
        let trial = Shell::new();
        let second_restore = Shell::new();
        let restore = |shell: &Shell| {
            assert!(run(shell, &format!("restore {backup_location}"), &variables).0)
        };
        let server = serve(&original, backup_location, &variables);
        back_up(&server, "first").unwrap();
        restore(&trial);
        let advised_take_over_setting = |shell: &Shell, variables: &[(&'static str, String)]| {
            let error = back_up(&serve(shell, backup_location, variables), "test").unwrap_err();
            assert_eq!(error.code(), Code::PreconditionFailed, "{error}");
            ("BLOCKDB_BACKUP_TAKE_OVER", error.detail().rsplit('"').nth(1).unwrap().to_owned())
        };
        let with_setting = |setting| [&variables[..], &[setting]].concat();
        let trial_setting = advised_take_over_setting(&trial, &variables);
        back_up(&server, "second").unwrap();

        // The setting of one restore does not apply to the next one.
        restore(&second_restore);
        let second_setting =
            advised_take_over_setting(&second_restore, &with_setting(trial_setting));
        let successor = serve(&second_restore, backup_location, &with_setting(second_setting));
        assert!(
            Db::connect(&successor.url)
                .unwrap()
                .collection("default")
                .get("second")
                .unwrap()
                .is_some()
        );
        back_up(&successor, "third").unwrap();
        drop(successor);
        back_up(&serve(&second_restore, backup_location, &variables), "fourth").unwrap();
        let error = back_up(&server, "late").unwrap_err();
        assert!(
            error.code() == Code::PreconditionFailed && error.detail().contains("a restored copy"),
            "{error}"
        );
    }
}

#[test]
fn a_backup_into_a_folder_that_a_restored_copy_has_continued_names_this_cause() {
    let shell = Shell::new();
    shell.run_ok(
        "blockdb create events && blockdb backup backup && blockdb --db trial restore backup",
    );
    shell.run_ok("blockdb --db trial backup backup");
    let output = shell.run("blockdb backup backup");
    assert!(
        output.stderr.contains("precondition_failed") && output.stderr.contains("a restored copy"),
        "{output:?}"
    );
}

#[test]
fn a_restore_from_a_bucket_removes_what_a_killed_one_has_left_and_names_the_bucket_and_the_state() {
    let (bucket, variables) = start_fake_bucket();
    let shell = Shell::new();
    let server = serve(&shell, "s3://b/shop", &variables);
    back_up(&server, "first").unwrap();
    let before =
        Db::connect(&server.url).unwrap().collection("default").insert(doc! {}).unwrap().timestamp;
    back_up(&server, "second").unwrap();
    assert!(server.terminate().success());
    let temp_folder_count = || {
        let names = std::fs::read_dir(shell.path("")).unwrap().map(|it| it.unwrap().file_name());
        names.filter(|name| name.to_string_lossy().starts_with(".blockdb-restore-")).count()
    };

    let (notify, stalled) = channel();
    bucket.lock().unwrap().stall_after_parts = Some((2, notify));
    let mut command = shell.blockdb_command("--db killed restore s3://b/shop");
    let mut child = command.envs(variables.iter().cloned()).spawn().unwrap();
    let stalled_stream = stalled.recv_timeout(wait::TIMEOUT);
    // Another restore leaves the folder of a running one alone.
    let early_restore =
        run(&shell, "--db early restore s3://b/shop --at 2001-01-01T00:00:00Z", &variables);
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(stalled_stream.is_ok() && temp_folder_count() == 1);
    assert!(
        !early_restore.0 && early_restore.1.contains("the database did not exist"),
        "{early_restore:?}"
    );

    let second_restore =
        run(&shell, &format!("--db again restore s3://b/shop --at {before}"), &variables);
    assert!(
        second_restore.0
            && second_restore.1.contains(&format!("the state of {before} from s3://b/shop")),
        "{second_restore:?}"
    );
    assert_eq!(temp_folder_count(), 0);
}

#[test]
fn a_refused_restore_from_a_bucket_removes_only_the_folders_that_it_has_created() {
    let (_, variables) = start_fake_bucket();
    let shell = Shell::new();
    std::fs::create_dir(shell.path("old")).unwrap();
    for target in ["old", "old/shop", "old/new/inner/shop"] {
        let output = run(&shell, &format!("--db {target} restore s3://b/shop"), &variables);
        assert!(!output.0 && output.1.contains("there is no backup in s3://b/shop"), "{output:?}");
        assert_eq!(std::fs::read_dir(shell.path("old")).unwrap().count(), 0, "{target}");
    }
}

#[test]
fn a_restore_of_an_encrypted_backup_names_the_variable_and_a_repeated_key_command_loses_no_key() {
    let shell = Shell::new();
    shell.run_ok(
        "blockdb key master >> master.key && BLOCKDB_MASTER_KEY=master.key blockdb create events",
    );
    shell.run_ok(
        "blockdb key master >> master.key && BLOCKDB_MASTER_KEY=master.key blockdb backup backup",
    );
    let output = shell.run("blockdb --db again restore backup");
    assert!(
        output.stderr.contains("variable BLOCKDB_MASTER_KEY") && !output.stderr.contains("`open`"),
        "{output:?}"
    );
    shell.run_ok("BLOCKDB_MASTER_KEY=master.key blockdb --db again restore backup");
}

#[test]
fn an_address_in_place_of_a_folder_gets_advice_and_creates_nothing() {
    let shell = Shell::new();
    shell.run_ok("blockdb create events && blockdb backup backup");
    for (arguments, advice) in [
        ("backup s3://b/shop", "scheduled backups"),
        ("backup s3:/b/shop", "scheduled backups"),
        ("--db again restore s3:/b/shop", "two slashes"),
        ("--db http:/127.0.0.1:1 restore backup", "restore into a new folder"),
    ] {
        let output = run(&shell, arguments, &start_fake_bucket().1);
        assert!(!output.0 && output.1.contains(advice), "{arguments}: {output:?}");
    }
    assert!(["s3:", "http:", "again"].iter().all(|name| !shell.path(name).exists()));
}

#[test]
fn a_failed_https_connection_names_a_wrong_file_of_authorities() {
    let shell = Shell::new();
    shell.run_ok("blockdb create events");
    shell.write("empty.pem", "");
    // This web server closes each connection.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || listener.incoming().for_each(drop));
    for (scheme, file) in
        [("https", "missing.pem"), ("https", "empty.pem"), ("http", "missing.pem")]
    {
        let variables = [("SSL_CERT_FILE", file.to_owned()), ("SSL_CERT_DIR", String::new())];
        let output = run(&shell, &format!("verify --against {scheme}://{address}"), &variables);
        assert!(!output.0 && output.1.contains(file) == (scheme == "https"), "{output:?}");
    }
}

#[test]
fn the_limits_of_policy_files_and_proxies_are_named() {
    let shell = Shell::new();
    shell.run_ok("blockdb create events");
    shell.write(
        "policy",
        format!("log {}\nquorum none\n", shell.run_ok("blockdb verifier-key").trim()),
    );
    let output = shell.run("blockdb verify --verifier-key policy");
    assert!(
        output.status == 2 && output.stderr.contains("tlog-policy file, which is not supported"),
        "{output:?}"
    );

    // This web server closes each connection.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || listener.incoming().for_each(drop));
    let output = run(&shell, &format!("verify --against {url}"), &[("HTTPS_PROXY", url)]);
    assert!(
        !output.0 && output.1.contains("HTTPS_PROXY is set, but BlockDB uses no proxy"),
        "{output:?}"
    );
}

#[test]
fn a_backup_on_request_uses_the_settings_that_were_just_edited_and_names_its_place() {
    let shell = Shell::new();
    let configure = |name: &str| {
        let backup_location = shell.path(name).display().to_string();
        shell.write("server.toml", format!("[backup]\nplace = '{backup_location}'\n"));
        backup_location
    };
    configure("first");
    let server = ServerProcess::start_with(&shell.path(""), &["--config", "server.toml"]);
    Db::connect(&server.url).unwrap().collection("default").insert(("kept", doc! {})).unwrap();
    let backup_location = configure("second");
    let (is_success, messages) = run(&shell, &format!("--db {} backup --now", server.url), &[]);
    assert!(is_success && messages.contains(&format!("that is {backup_location}")), "{messages}");
    shell.run_ok("blockdb --db again restore second; blockdb --db again get default kept");
}

#[test]
fn backups_on_the_disk_of_the_database_raise_the_alert_but_those_in_a_bucket_do_not() {
    const WARNING: &str = "they are on the disk of the database";
    let (_bucket, variables) = start_fake_bucket();
    for is_local in [true, false] {
        let shell = Shell::new();
        let folder = shell.path("backup").display().to_string();
        let backup_location = if is_local { folder.as_str() } else { "s3://b/shop" };
        let server = serve(&shell, backup_location, &variables);
        let startup_log = server.startup_log.clone();
        wait::until_ok("the first backup is made, and its place is checked", || {
            let log = startup_log.clone() + &server.log();
            let is_done = log.contains("a backup was made") && (!is_local || log.contains(WARNING));
            is_done.then_some(()).ok_or(log)
        });
        let stats = shell.run_ok(&format!("blockdb --db {} stats", server.url));
        assert_eq!(stats.contains(WARNING), is_local, "{stats}");
        if is_local {
            let health = shell
                .wait_for_response(&format!("{}/health/ready", server.url), r#""alert":"backup""#);
            assert!(health.contains(WARNING), "{health}");
        }
        let log = startup_log + &server.log_after_kill();
        assert_eq!(log.contains(WARNING), is_local, "{log}");
    }
}

#[test]
fn a_restore_names_a_damaged_object_and_does_not_advise_a_verification() {
    let (bucket, variables) = start_fake_bucket();
    let shell = Shell::new();
    let server = serve(&shell, "s3://b/shop", &variables);
    back_up(&server, "first").unwrap();
    server.terminate();
    let mut bucket_guard = bucket.lock().unwrap();
    let parts = bucket_guard.objects.iter_mut().filter(|(key, _)| key.contains("/parts/"));
    parts.for_each(|(_, bytes)| bytes[0] ^= 1);
    drop(bucket_guard);
    let (is_restored, messages) = run(&shell, "--db again restore s3://b/shop", &variables);
    assert!(!is_restored && messages.contains("s3://b/shop/parts/"), "{messages}");
    assert!(
        messages.contains("restore another backup") && !messages.contains("verify"),
        "{messages}"
    );
}

#[test]
fn a_backup_fails_while_the_folder_with_the_earlier_ones_is_gone() {
    let shell = Shell::new();
    let backup_location = shell.path("mounted");
    shell.write("server.toml", format!("[backup]\nplace = '{}'\n", backup_location.display()));
    let server = ServerProcess::start_with(&shell.path(""), &["--config", "server.toml"]);
    Db::connect(&server.url).unwrap().collection("default").insert(("kept", doc! {})).unwrap();
    let backup_now_command = format!("blockdb --db {} backup --now", server.url);
    shell.run_ok(&backup_now_command);

    for loss in ["mv mounted away", "mkdir mounted"] {
        shell.run_ok(loss);
        let output = shell.run(&backup_now_command);
        assert!(output.status == 1 && output.stderr.contains("mount it again"), "{output:?}");
    }
    assert!(shell.run_ok(&format!("blockdb --db {} stats", server.url)).contains("are gone"));

    std::fs::remove_dir(&backup_location).unwrap();
    shell.run_ok("mv away mounted");
    let output = shell.run(&backup_now_command);
    assert!(
        output.status == 0 && output.stderr.contains("on the disk of the database"),
        "{output:?}"
    );
    shell.run_ok("blockdb --db again restore mounted; blockdb --db again get default kept");
}
