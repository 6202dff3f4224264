//! Unpacks what earlier builds have left behind. `golden/README.md` describes the archives.

use std::fs;
use std::io::{Cursor, Read};
use std::net::UdpSocket;
use std::path::Path;

use blockdb_test_support::wait;
use flate2::read::DeflateDecoder;
use zip::ZipArchive;

use super::Shell;

pub const INVITATION: &str = "shop/127.0.0.1-20703.invitation";

/// Unpacks each archive in `folder` below `tests/golden` into a shell of its own. Takes only the names that begin with
/// `prefix`, and removes it from them. Leaves out the archives that have no such name. The file `commit` gets the name of the archive.
pub fn unpack(folder: &str, prefix: &str) -> Vec<Shell> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(folder);
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let paths = paths.filter(|path| path.extension().is_some_and(|extension| extension == "zip"));
    let shells: Vec<Shell> = paths.filter_map(|path| unpack_one(&path, prefix)).collect();
    assert!(!shells.is_empty());
    shells
}

/// Unpacks the database `data` with its `archive`, and the backups `backup` and `bucket` that refer to this. `kind` is `plain`,
/// or `encrypted` with the key `master.key`. The settings of `data` name the unpacked archive.
pub fn unpack_databases_with_archive(kind: &str) -> Vec<Shell> {
    let shells = unpack("features", &format!("{kind}/"));
    for shell in &shells {
        fill_in_folder(shell, "data/archive.toml");
    }
    shells
}

/// Unpacks the server `shop` with its recovery folder `safe`.
pub fn unpack_server_folders() -> Vec<Shell> {
    let shells = unpack("init", "");
    for shell in &shells {
        fill_in_folder(shell, "shop/blockdb.toml");
        // The certificate of the server expires long before its CA.
        shell.run_ok("blockdb certs renewed --authority safe && mv renewed/server.* shop/certs");
    }
    shells
}

/// Unpacks the node `shop` with its unused invitation [`INVITATION`]. The node and the invitation get new certificates,
/// because theirs expire long before their CA.
pub fn unpack_invitations() -> Vec<Shell> {
    let shells = unpack("init", "invited/");
    for shell in &shells {
        fill_in_folder(shell, "shop/blockdb.toml");
        shell.run_ok("blockdb certs renewed --authority safe");
        let mut invitation = String::from_utf8(shell.read(INVITATION)).unwrap();
        for name in ["server.crt", "server.key", "node.crt", "node.key"] {
            let renewed = String::from_utf8(shell.read(&format!("renewed/{name}"))).unwrap();
            let (_, rest) = invitation.split_once(&format!("\"certs/{name}\" = ")).unwrap();
            invitation = invitation.replace(rest.split("\"\"\"").nth(1).unwrap(), &renewed);
            shell.write(&format!("shop/certs/{name}"), renewed);
        }
        shell.write(INVITATION, invitation);
    }
    shells
}

/// Replaces `FOLDER` in the file `name` by the folder of the shell.
pub fn fill_in_folder(shell: &Shell, name: &str) {
    let folder = shell.path("").canonicalize().unwrap();
    let text = String::from_utf8(shell.read(name)).unwrap();
    shell.write(name, text.replace("FOLDER", folder.to_str().unwrap()));
}

/// Reserves the ports 20701 to 20706, which stored nodes keep. As in `ports::reserve`, a UDP socket keeps other tests away.
pub fn reserve_node_ports() -> UdpSocket {
    wait::until_ok("the ports are free", || UdpSocket::bind("127.0.0.1:20701"))
}

fn unpack_one(path: &Path, prefix: &str) -> Option<Shell> {
    let shell = Shell::new();
    let mut archive = ZipArchive::new(Cursor::new(fs::read(path).unwrap())).unwrap();
    shell.write("commit", path.file_stem().unwrap().as_encoded_bytes());
    let mut has_prefix = false;
    for index in 0..archive.len() {
        let entry = archive.by_index_raw(index).unwrap();
        let name = String::from_utf8(entry.name_raw().to_vec()).unwrap();
        let Some(name) = name.strip_prefix(prefix) else { continue };
        has_prefix = true;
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
    has_prefix.then_some(shell)
}
