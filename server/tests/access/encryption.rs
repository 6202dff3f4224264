//! Tests of the encryption of files through a server.

use blockdb::{Code, MasterKey, Options, doc};

use crate::auth_fixture::add_master_key;
use crate::serving::TestServer;

#[test]
fn a_server_encrypts_its_files_and_changes_the_master_key_while_others_write() {
    let create_unencrypted_with_key = |dir: &std::path::Path| {
        Options::new().open(dir.join("data")).unwrap().close().unwrap();
        add_master_key(dir);
        Options::new().master_key(MasterKey::file(dir.join("master.key")))
    };
    let mut server = TestServer::with_auth_and_options(create_unencrypted_with_key, |_| {});
    let operator =
        server.connect_with_token(&server.issue_role_token("ops", "operator", "*")).unwrap();
    let events = server.db.collection("events");
    assert!(!operator.encryption().unwrap().is_encrypted);
    assert_eq!(operator.rotate_master_key().unwrap_err().code(), Code::InvalidArgument);

    let mut status = operator.encrypt().unwrap();
    assert!(status.is_encrypted);
    let mut insert_count = 0;
    while status.files_left > 0 {
        assert!(insert_count < 100_000, "{status:?}");
        events.insert(doc! {}).unwrap();
        insert_count += 1;
        status = operator.encryption().unwrap();
    }
    let first_key_id = status.master_key;
    assert_eq!(operator.rotate_master_key().unwrap_err().code(), Code::PreconditionFailed);
    let newest_key = add_master_key(server.dir());
    let second_key_id = operator.rotate_master_key().unwrap().master_key;
    assert!(second_key_id.is_some() && second_key_id != first_key_id);
    let count = events.count().unwrap();

    server.stop();
    server.db.close().unwrap();
    let open = |options: Options| options.create(false).open(server.dir().join("data"));
    assert_eq!(open(Options::new()).unwrap_err().code(), Code::InvalidArgument);
    let db = open(Options::new().master_key(MasterKey::new(&newest_key))).unwrap();
    assert_eq!(db.collection("events").count().unwrap(), count);
}
