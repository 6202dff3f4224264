//! Tests of the trust that is created from a configuration.

use super::*;

fn trust_from_config(disk: &SimDisk, verifier_key: Option<&str>) -> Result<Trust> {
    let vfs: Arc<dyn Vfs> = Arc::new(disk.clone());
    Trust::from_config(&vfs, verifier_key, Some(Path::new(STATE_PATH)))
}

#[test]
fn a_verifier_key_is_a_line_or_a_file_of_lines() {
    let disk = new_disk();
    let key_line = database_key().verifier().to_string();
    let file = format!(
        "# rotated in May\n{}\n\n{key_line} until 100\n",
        log_key(DATABASE_KEY_NAME, 2).verifier()
    );
    disk.write_file("/etc/shop.key", &file);
    disk.write_file("/etc/a+b.key", &key_line);
    let revoked = format!(" {key_line} until 7\n");
    for (value, count) in
        [(&*key_line, 1), (&*revoked, 1), ("/etc/shop.key", 2), ("/etc/a+b.key", 1)]
    {
        let trust = trust_from_config(&disk, Some(value)).unwrap();
        assert_eq!(trust.keys().iter().count(), count, "{value}");
        assert!(ORDERS_LOG.present_checkpoint(&trust, 7).is_ok());
    }
    assert_eq!(
        trust_from_config(&disk, Some(&revoked))
            .unwrap()
            .keys()
            .iter()
            .next()
            .unwrap()
            .trusted_until_size(),
        Some(7)
    );
    assert_eq!(
        trusted_tree_size(&trust_from_config(&disk, Some(&key_line)).unwrap(), ORDERS_ORIGIN),
        Some(7),
        "the state is read"
    );
    assert_refused(trust_from_config(&disk, None).unwrap().require_key(), Code::Unverified);
}

#[test]
fn errors_name_the_setting_and_the_file() {
    let disk = new_disk();
    let key_line = database_key().verifier().to_string();
    disk.write_file("/etc/empty", "# nothing\n");
    disk.write_file("/etc/wrong", format!("{key_line}\nhello\n"));
    disk.write_file("/etc/binary", b"\xff\xff");
    disk.write_file("/etc/huge", vec![b'#'; crate::limits::VERIFIER_KEYS_BYTES_MAX as usize + 1]);
    let damaged = key_line.replace("shop+", "shop+0");
    let cases = [
        ("/etc/none", Code::InvalidArgument, "/etc/none"),
        ("/etc/empty", Code::InvalidArgument, "/etc/empty: no verifier key"),
        ("/etc/wrong", Code::InvalidArgument, "/etc/wrong: line 2"),
        ("/etc/binary", Code::InvalidArgument, "/etc/binary: it is not UTF-8"),
        ("/etc/huge", Code::TooLarge, "/etc/huge"),
        ("  ", Code::InvalidArgument, "verifier_key is empty"),
        (&*damaged, Code::InvalidArgument, "verifier_key is neither a key's line (line 1: the id"),
    ];
    for (value, code, expected) in cases {
        let error = assert_refused(trust_from_config(&disk, Some(value)), code);
        assert!(error.contains(expected), "{value}: {error}");
    }
}

#[test]
fn a_signing_key_in_the_place_of_a_verifier_key_is_refused_and_not_repeated() {
    let disk = new_disk();
    let secret = database_key().to_text();
    disk.write_file("/etc/secret", format!("{}\n", *secret));
    for value in [&**secret, "/etc/secret"] {
        let error = assert_refused(trust_from_config(&disk, Some(value)), Code::InvalidArgument);
        assert!(error.contains("signing key"), "{error}");
        assert!(!error.contains(&secret[secret.len() - 20..]), "{error}");
    }
}

#[test]
fn a_file_of_keys_is_read_from_the_machine() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("auditor.key");
    assert_refused(VerifierKeys::from_file(&path), Code::InvalidArgument);
    let file = crate::disk::real::RealVfs::new().create(&path, false).unwrap();
    file.write_all_at(format!("{}\n", database_key().verifier()).as_bytes(), 0).unwrap();
    assert_eq!(VerifierKeys::from_file(&path).unwrap(), verifier_keys([database_key().verifier()]));
}
