//! Unpacks what earlier builds have left behind. `golden/README.md` describes the archives.

use std::fs;
use std::io::{Cursor, Read};
use std::path::Path;

use flate2::read::DeflateDecoder;
use zip::ZipArchive;

use super::Shell;

/// Unpacks each archive in `folder` below `tests/golden` into a shell of its own. Takes only the names that begin with
/// `prefix`, and removes it from them.
pub fn unpack(folder: &str, prefix: &str) -> Vec<Shell> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(folder);
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let paths = paths.filter(|path| path.extension().is_some_and(|extension| extension == "zip"));
    let shells: Vec<Shell> = paths.map(|path| unpack_one(&path, prefix)).collect();
    assert!(!shells.is_empty());
    shells
}

/// Unpacks the database `data` with its `archive`, and the backups `backup` and `bucket` that refer to this. `kind` is `plain`,
/// or `encrypted` with the key `master.key`. The settings of `data` name the unpacked archive.
pub fn unpack_databases_with_archive(kind: &str) -> Vec<Shell> {
    let shells = unpack("features", &format!("{kind}/"));
    for shell in &shells {
        let folder = shell.path("").canonicalize().unwrap();
        let settings = String::from_utf8(shell.read("data/archive.toml")).unwrap();
        shell.write("data/archive.toml", settings.replace("FOLDER", folder.to_str().unwrap()));
    }
    shells
}

/// Unpacks the server `shop` with its recovery folder `safe`.
pub fn unpack_server_folders() -> Vec<Shell> {
    let shells = unpack("init", "");
    for shell in &shells {
        let folder = shell.path("").canonicalize().unwrap();
        let settings = String::from_utf8(shell.read("shop/blockdb.toml")).unwrap();
        shell.write("shop/blockdb.toml", settings.replace("FOLDER", folder.to_str().unwrap()));
        // The certificate of the server expires long before its CA.
        shell.run_ok("blockdb certs renewed --authority safe && mv renewed/server.* shop/certs");
    }
    shells
}

fn unpack_one(path: &Path, prefix: &str) -> Shell {
    let shell = Shell::new();
    let mut archive = ZipArchive::new(Cursor::new(fs::read(path).unwrap())).unwrap();
    for index in 0..archive.len() {
        let entry = archive.by_index_raw(index).unwrap();
        let name = String::from_utf8(entry.name_raw().to_vec()).unwrap();
        let Some(name) = name.strip_prefix(prefix) else { continue };
        if name.is_empty() || name.ends_with('/') {
            fs::create_dir_all(shell.path(name)).unwrap();
            continue;
        }
        let mut bytes = Vec::new();
        DeflateDecoder::new(entry).read_to_end(&mut bytes).unwrap();
        shell.write(name, bytes);
    }
    // An archive does not keep the permissions of keys.
    shell.run_ok("chmod -R go-rwx .");
    shell
}
