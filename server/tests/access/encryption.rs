//! Tests of the encryption of files through a server.

use blockdb::{Code, MasterKey, Options, doc};

use crate::guarded::add_master_key;
use crate::serving::Served;

#[test]
fn a_server_encrypts_its_files_and_changes_the_master_key_while_others_write() {
    let plain_first = |dir: &std::path::Path| {
        Options::new().open(dir.join("data")).unwrap().close().unwrap();
        add_master_key(dir);
        Options::new().master_key(MasterKey::file(dir.join("master.key")))
    };
    let mut served = Served::with(plain_first, |_| {});
    let operator = served.connect(&served.token("ops", "operator", "*")).unwrap();
    let events = served.db.collection("events");
    assert!(!operator.encryption().unwrap().is_encrypted);
    assert_eq!(operator.rotate_master_key().unwrap_err().code(), Code::InvalidArgument);

    let mut status = operator.encrypt().unwrap();
    assert!(status.is_encrypted);
    let mut written = 0;
    while status.files_left > 0 {
        assert!(written < 100_000, "{status:?}");
        events.insert(doc! {}).unwrap();
        written += 1;
        status = operator.encryption().unwrap();
    }
    let first = status.master_key;
    assert_eq!(operator.rotate_master_key().unwrap_err().code(), Code::PreconditionFailed);
    let newest = add_master_key(served.dir());
    let second = operator.rotate_master_key().unwrap().master_key;
    assert!(second.is_some() && second != first);
    let count = events.count().unwrap();

    served.stop();
    served.db.close().unwrap();
    let open = |options: Options| options.create(false).open(served.dir().join("data"));
    assert_eq!(open(Options::new()).unwrap_err().code(), Code::InvalidArgument);
    let db = open(Options::new().master_key(MasterKey::new(&newest))).unwrap();
    assert_eq!(db.collection("events").count().unwrap(), count);
}
