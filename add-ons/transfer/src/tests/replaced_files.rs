//! An export keeps the earlier file until the new one is complete.

use std::io::Write;

use super::*;
use crate::files::{OutputFile, list_dir_sorted};

/// A database whose collection `c` has `count` records.
fn fixture_with_records(count: u64) -> Fixture {
    let fixture = Fixture::new();
    let records = fixture.db.create_collection("c", CollectionOptions::new()).unwrap();
    records.insert_many((0..count as i64).map(|n| doc! { "n": n })).unwrap();
    fixture
}

fn read(fixture: &Fixture, name: &str) -> String {
    std::fs::read_to_string(fixture.path(name)).unwrap()
}

#[test]
fn a_cancelled_export_leaves_the_folder_as_it_was() {
    let fixture = fixture_with_records(1500);
    let earlier_names = ["c.jsonl", "c.jsonl.gz", "c.csv.zst"];
    for name in earlier_names {
        fixture.write_file(name, "earlier");
    }
    let paths = list_dir_sorted(fixture.folder.path()).unwrap();
    for name in earlier_names.into_iter().chain(["new.jsonl"]) {
        let observer = Arc::new(Recorder { should_cancel: true, ..Default::default() });
        let options = ExportOptions { observer: Some(observer), ..Default::default() };
        let result = export_file(&fixture.db.collection("c"), fixture.path(name), &options);
        assert_eq!(result.unwrap_err().code(), Code::Unavailable);
    }
    assert_eq!(earlier_names.map(|name| read(&fixture, name)), ["earlier"; 3]);
    assert_eq!(list_dir_sorted(fixture.folder.path()).unwrap(), paths);
}

#[test]
fn of_two_writers_of_a_file_the_later_one_wins_with_all_its_content() {
    let fixture = Fixture::new();
    let [path] = fixture.write_file("out", "earlier");
    let [first, second] = ["the first", "second"].map(|text| {
        let output = OutputFile::create(&path).unwrap();
        output.file().write_all(text.as_bytes()).unwrap();
        output
    });
    assert_eq!(read(&fixture, "out"), "earlier");
    second.commit().unwrap();
    assert_eq!(read(&fixture, "out"), "second");
    first.commit().unwrap();
    assert_eq!(read(&fixture, "out"), "the first");
}

#[cfg(unix)]
mod unix {
    use std::fs::Permissions;
    use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};

    use super::*;

    fn export(fixture: &Fixture, name: &str) -> Result<ExportReport> {
        let options = ExportOptions { documents: true, ..Default::default() };
        export_file(&fixture.db.collection("c"), fixture.path(name), &options)
    }

    #[test]
    fn a_replaced_file_keeps_its_mode_its_owner_and_its_symbolic_link() {
        let fixture = fixture_with_records(3);
        let [path] = fixture.write_file("earlier", "earlier");
        let access =
            |metadata: std::fs::Metadata| (metadata.mode(), metadata.uid(), metadata.gid());
        let usual_access = access(path.metadata().unwrap());
        std::fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
        if usual_access.1 == 0 {
            chown(&path, Some(1), Some(2)).unwrap();
        }
        let earlier_access = access(path.metadata().unwrap());
        let draft_access = access(OutputFile::create(&path).unwrap().file().metadata().unwrap());
        assert_eq!(draft_access, earlier_access);

        for (target, expected_access) in [("earlier", earlier_access), ("missing", usual_access)] {
            let link = format!("link-to-{target}");
            symlink(target, fixture.path(&link)).unwrap();
            export(&fixture, &link).unwrap();
            assert!(fixture.path(&link).is_symlink());
            assert_eq!(read(&fixture, target), numbered_json_lines(3));
            assert_eq!(access(fixture.path(target).metadata().unwrap()), expected_access);
        }
    }

    #[test]
    fn a_file_with_another_hard_link_is_refused_and_unchanged() {
        let fixture = fixture_with_records(3);
        let [path] = fixture.write_file("out", "earlier");
        std::fs::hard_link(path, fixture.path("twin")).unwrap();
        let error = export(&fixture, "out").unwrap_err();
        assert!(error.code() == Code::InvalidArgument && error.detail().contains("hard links"));
        assert_eq!([read(&fixture, "out"), read(&fixture, "twin")], ["earlier"; 2]);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_replaced_file_keeps_its_access_list_and_gets_none_from_its_folder() {
        use rustix::fs::{XattrFlags, getxattr, setxattr};
        use rustix::io::Errno;

        // The format of Linux: a version, and entries with a tag, permissions and an id. This list lets one more user read.
        let list_for = |user: u32| {
            let entries = [(1, 6, !0), (2, 4, user), (4, 0, !0), (16, 4, !0), (32, 0, !0)];
            let words = entries.into_iter().flat_map(|(tag, bits, id)| [tag | (bits << 16), id]);
            std::iter::once(2).chain(words).flat_map(u32::to_le_bytes).collect::<Vec<u8>>()
        };
        let fixture = fixture_with_records(3);
        let [listed] = fixture.write_file("listed", "");
        let [plain] = fixture.write_file("plain", "");
        let name = "system.posix_acl_access";
        match setxattr(&listed, name, &list_for(1), XattrFlags::empty()) {
            Err(Errno::NOTSUP) => return,
            result => result.unwrap(),
        }
        let folder = fixture.folder.path();
        setxattr(folder, "system.posix_acl_default", &list_for(2), XattrFlags::empty()).unwrap();

        export(&fixture, "listed").unwrap();
        export(&fixture, "plain").unwrap();
        let mut value = [0; 100];
        let length = getxattr(&listed, name, &mut value[..]).unwrap();
        assert_eq!(value[..length], list_for(1));
        assert_eq!(getxattr(&plain, name, &mut value[..]), Err(Errno::NODATA));
    }
}
