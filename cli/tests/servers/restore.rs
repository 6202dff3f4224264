//! Restores next to a database that is still in use, and from a bucket. A few lines here play the bucket.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "a test with real processes")]

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};

use blockdb::{Code, Db, Options, doc};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::wait;

use crate::shell::Shell;

/// The bucket `b` in memory.
#[derive(Default)]
struct Bucket {
    objects: BTreeMap<String, Vec<u8>>,
    /// After this number of parts, the next request for one gets no answer, and the sender is notified.
    stall: Option<(usize, Sender<TcpStream>)>,
}

impl Bucket {
    fn answer(&mut self, mut stream: TcpStream) -> Option<()> {
        let mut reader = BufReader::new(stream.try_clone().ok()?);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        reader.read_exact(&mut body).ok()?;
        let [method, path, _] = head.first()?.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let key = path.trim_start_matches("/b/").to_owned();
        if method == "GET"
            && key.contains("/parts/")
            && let Some((left, notify)) = self.stall.take()
        {
            if left == 0 {
                return notify.send(stream).ok();
            }
            self.stall = Some((left - 1, notify));
        }
        let (status, content) = match (method, path.split_once("prefix=")) {
            ("PUT", _) => {
                (200, self.objects.insert(key, body).map(|_| Vec::new()).unwrap_or_default())
            }
            ("DELETE", _) => {
                (204, self.objects.remove(&key).map(|_| Vec::new()).unwrap_or_default())
            }
            (_, Some((_, prefix))) => {
                let prefix = prefix.replace("%2F", "/");
                let listed = self.objects.iter().filter(|(key, _)| key.starts_with(&prefix));
                let time = "<LastModified>2026-01-01T00:00:00Z</LastModified>";
                let rows = listed.map(|(key, it)| {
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
        let fields =
            "etag: \"1\"\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT\r\nconnection: close";
        let head =
            format!("HTTP/1.1 {status} X\r\n{fields}\r\ncontent-length: {}\r\n\r\n", content.len());
        stream.write_all(&[head.as_bytes(), &content].concat()).ok()
    }
}

/// Starts a bucket. Returns it, and the variables of a process that uses it.
fn bucket() -> (Arc<Mutex<Bucket>>, Vec<(&'static str, String)>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let bucket = Arc::<Mutex<Bucket>>::default();
    let variables = vec![
        ("AWS_ENDPOINT_URL_S3", format!("http://{}", listener.local_addr().unwrap())),
        ("AWS_ACCESS_KEY_ID", "key".to_owned()),
        ("AWS_SECRET_ACCESS_KEY", "secret".to_owned()),
    ];
    let served = bucket.clone();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            served.lock().unwrap().answer(stream.unwrap());
        }
    });
    (bucket, variables)
}

/// Serves the database of `shell`, with backups in `place`.
fn serve(shell: &Shell, place: &str, variables: &[(&'static str, String)]) -> ServerProcess {
    let copy = shell.path("copy");
    let mut all =
        vec![("BLOCKDB_BACKUP_PLACE", place), ("BLOCKDB_BACKUP_COPY", copy.to_str().unwrap())];
    all.extend(variables.iter().map(|(name, value)| (*name, value.as_str())));
    ServerProcess::start_with_env(&shell.path(""), &[], &all)
}

/// Inserts a record, and makes the next scheduled backup.
fn back_up(server: &ServerProcess, key: &str) -> blockdb::Result<()> {
    let db = Db::connect(&server.url)?;
    db.collection("default").insert((key, doc! {}))?;
    db.backup("").map(drop)
}

/// Runs `blockdb`. Returns whether it has succeeded, and its messages.
fn run(shell: &Shell, arguments: &str, variables: &[(&'static str, String)]) -> (bool, String) {
    let output = shell.blockdb(arguments).envs(variables.iter().cloned()).output().unwrap();
    (output.status.success(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn a_restored_database_continues_the_scheduled_backups_of_its_original_only_if_a_setting_names_it()
{
    let (_, variables) = bucket();
    let folder = Shell::new();
    for place in [folder.path("backup").to_str().unwrap(), "s3://b/shop"] {
        let original = Shell::new();
        let trial = Shell::new();
        let heir = Shell::new();
        let restore =
            |shell: &Shell| assert!(run(shell, &format!("restore {place}"), &variables).0);
        let server = serve(&original, place, &variables);
        back_up(&server, "first").unwrap();
        restore(&trial);
        let refusal = |shell: &Shell, variables: &[(&'static str, String)]| {
            let error = back_up(&serve(shell, place, variables), "test").unwrap_err();
            assert_eq!(error.code(), Code::PreconditionFailed, "{error}");
            ("BLOCKDB_BACKUP_TAKE_OVER", error.detail().rsplit('"').nth(1).unwrap().to_owned())
        };
        let with = |setting| [&variables[..], &[setting]].concat();
        let of_trial = refusal(&trial, &variables);
        back_up(&server, "second").unwrap();

        // The setting of one restore does not apply to the next one.
        restore(&heir);
        let of_heir = refusal(&heir, &with(of_trial));
        let successor = serve(&heir, place, &with(of_heir));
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
        back_up(&serve(&heir, place, &variables), "fourth").unwrap();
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
    shell.ok("blockdb create events && blockdb backup backup && blockdb --db trial restore backup");
    shell.ok("blockdb --db trial backup backup");
    let ran = shell.run("blockdb backup backup");
    assert!(
        ran.stderr.contains("precondition_failed") && ran.stderr.contains("a restored copy"),
        "{ran:?}"
    );
}

#[test]
fn a_restore_from_a_bucket_removes_what_a_killed_one_has_left_and_names_the_bucket_and_the_state() {
    let (bucket, variables) = bucket();
    let shell = Shell::new();
    let server = serve(&shell, "s3://b/shop", &variables);
    back_up(&server, "first").unwrap();
    back_up(&server, "second").unwrap();
    assert!(server.terminate().success());
    let hidden = || {
        let names = std::fs::read_dir(shell.path("")).unwrap().map(|it| it.unwrap().file_name());
        names.filter(|name| name.to_string_lossy().starts_with(".blockdb-restore-")).count()
    };

    let (notify, stalled) = channel();
    bucket.lock().unwrap().stall = Some((2, notify));
    let mut command = shell.blockdb("--db killed restore s3://b/shop");
    let mut child = command.envs(variables.iter().cloned()).spawn().unwrap();
    let held = stalled.recv_timeout(wait::TIMEOUT);
    // Another restore leaves the folder of a running one alone.
    let early = run(&shell, "--db early restore s3://b/shop --at 2001-01-01T00:00:00Z", &variables);
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(held.is_ok() && hidden() == 1);
    assert!(!early.0 && early.1.contains("the database did not exist"), "{early:?}");

    let times = Options::new().backup_times(shell.path("copy/current")).unwrap();
    let next = times[times.len() - 1];
    let before = blockdb::Timestamp::from_micros(next.micros() - 1);
    let again = run(&shell, &format!("--db again restore s3://b/shop --at {before}"), &variables);
    assert!(
        again.0 && again.1.contains(&format!("the state of {before} from s3://b/shop")),
        "{again:?}"
    );
    assert_eq!(hidden(), 0);
}

#[test]
fn a_refused_restore_from_a_bucket_removes_only_the_folders_that_it_has_created() {
    let (_, variables) = bucket();
    let shell = Shell::new();
    std::fs::create_dir(shell.path("old")).unwrap();
    for target in ["old", "old/shop", "old/new/inner/shop"] {
        let ran = run(&shell, &format!("--db {target} restore s3://b/shop"), &variables);
        assert!(!ran.0 && ran.1.contains("there is no backup in s3://b/shop"), "{ran:?}");
        assert_eq!(std::fs::read_dir(shell.path("old")).unwrap().count(), 0, "{target}");
    }
}

#[test]
fn a_restore_of_an_encrypted_backup_names_the_variable_and_a_repeated_key_command_loses_no_key() {
    let shell = Shell::new();
    shell.ok(
        "blockdb key master >> master.key && BLOCKDB_MASTER_KEY=master.key blockdb create events",
    );
    shell.ok(
        "blockdb key master >> master.key && BLOCKDB_MASTER_KEY=master.key blockdb backup backup",
    );
    let ran = shell.run("blockdb --db again restore backup");
    assert!(
        ran.stderr.contains("variable BLOCKDB_MASTER_KEY") && !ran.stderr.contains("`open`"),
        "{ran:?}"
    );
    shell.ok("BLOCKDB_MASTER_KEY=master.key blockdb --db again restore backup");
}

#[test]
fn an_address_in_place_of_a_folder_gets_advice_and_creates_nothing() {
    let shell = Shell::new();
    shell.ok("blockdb create events && blockdb backup backup");
    for (arguments, advice) in [
        ("backup s3://b/shop", "scheduled backups"),
        ("backup s3:/b/shop", "scheduled backups"),
        ("--db again restore s3:/b/shop", "two slashes"),
        ("--db http:/127.0.0.1:1 restore backup", "restore into a new folder"),
    ] {
        let ran = run(&shell, arguments, &bucket().1);
        assert!(!ran.0 && ran.1.contains(advice), "{arguments}: {ran:?}");
    }
    assert!(["s3:", "http:", "again"].iter().all(|name| !shell.path(name).exists()));
}

#[test]
fn a_failed_https_connection_names_a_wrong_file_of_authorities() {
    let shell = Shell::new();
    shell.ok("blockdb create events");
    shell.write("empty.pem", "");
    // This web server closes each connection.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || listener.incoming().for_each(drop));
    for (scheme, file) in
        [("https", "missing.pem"), ("https", "empty.pem"), ("http", "missing.pem")]
    {
        let variables = [("SSL_CERT_FILE", file.to_owned()), ("SSL_CERT_DIR", String::new())];
        let ran = run(&shell, &format!("verify --against {scheme}://{address}"), &variables);
        assert!(!ran.0 && ran.1.contains(file) == (scheme == "https"), "{ran:?}");
    }
}

#[test]
fn the_limits_of_policy_files_and_proxies_are_named() {
    let shell = Shell::new();
    shell.ok("blockdb create events");
    shell
        .write("policy", format!("log {}\nquorum none\n", shell.ok("blockdb verifier-key").trim()));
    let ran = shell.run("blockdb verify --verifier-key policy");
    assert!(
        ran.status == 2 && ran.stderr.contains("tlog-policy file, which is not supported"),
        "{ran:?}"
    );

    // This web server closes each connection.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || listener.incoming().for_each(drop));
    let ran = run(&shell, &format!("verify --against {url}"), &[("HTTPS_PROXY", url)]);
    assert!(!ran.0 && ran.1.contains("HTTPS_PROXY is set, but BlockDB uses no proxy"), "{ran:?}");
}

#[test]
fn a_backup_on_request_uses_the_settings_that_were_just_edited_and_names_its_place() {
    let shell = Shell::new();
    let configure = |name: &str| {
        let place = shell.path(name).display().to_string();
        shell.write("server.toml", format!("[backup]\nplace = '{place}'\n"));
        place
    };
    configure("first");
    let server = ServerProcess::start_with(&shell.path(""), &["--config", "server.toml"]);
    Db::connect(&server.url).unwrap().collection("default").insert(("kept", doc! {})).unwrap();
    let place = configure("second");
    let (is_made, notes) = run(&shell, &format!("--db {} backup --now", server.url), &[]);
    assert!(is_made && notes.contains(&format!("the backup is in {place}")), "{notes}");
    shell.ok("blockdb --db again restore second; blockdb --db again get default kept");
}

#[test]
fn a_server_warns_of_backups_on_the_disk_of_its_database_but_not_of_those_in_a_bucket() {
    const WARNING: &str = "they are on the disk of the database";
    let (_bucket, variables) = bucket();
    for is_local in [true, false] {
        let shell = Shell::new();
        let folder = shell.path("backup").display().to_string();
        let place = if is_local { folder.as_str() } else { "s3://b/shop" };
        let server = serve(&shell, place, &variables);
        let beginning = server.startup_log.clone();
        wait::until_ok("the first backup is made, and its place is checked", || {
            let log = beginning.clone() + &server.log();
            let is_done = log.contains("a backup was made") && (!is_local || log.contains(WARNING));
            is_done.then_some(()).ok_or(log)
        });
        let stats = shell.ok(&format!("blockdb --db {} stats", server.url));
        assert_eq!(stats.contains(WARNING), is_local, "{stats}");
        let log = beginning + &server.log_after_kill();
        assert_eq!(log.matches(WARNING).count(), usize::from(is_local), "{log}");
    }
}

#[test]
fn a_restore_names_a_damaged_object_and_does_not_advise_a_verification() {
    let (bucket, variables) = bucket();
    let shell = Shell::new();
    let server = serve(&shell, "s3://b/shop", &variables);
    back_up(&server, "first").unwrap();
    server.terminate();
    let mut content = bucket.lock().unwrap();
    let parts = content.objects.iter_mut().filter(|(key, _)| key.contains("/parts/"));
    parts.for_each(|(_, bytes)| bytes[0] ^= 1);
    drop(content);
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
    let place = shell.path("mounted");
    shell.write("server.toml", format!("[backup]\nplace = '{}'\n", place.display()));
    let server = ServerProcess::start_with(&shell.path(""), &["--config", "server.toml"]);
    Db::connect(&server.url).unwrap().collection("default").insert(("kept", doc! {})).unwrap();
    let now = format!("blockdb --db {} backup --now", server.url);
    shell.ok(&now);

    for loss in ["mv mounted away", "mkdir mounted"] {
        shell.ok(loss);
        let ran = shell.run(&now);
        assert!(ran.status == 1 && ran.stderr.contains("mount it again"), "{ran:?}");
    }
    assert!(shell.ok(&format!("blockdb --db {} stats", server.url)).contains("are gone"));

    std::fs::remove_dir(&place).unwrap();
    shell.ok("mv away mounted");
    let ran = shell.run(&now);
    assert!(ran.status == 0 && ran.stderr.contains("on the disk of the database"), "{ran:?}");
    shell.ok("blockdb --db again restore mounted; blockdb --db again get default kept");
}
