//! The files of the project, as git tracks them.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

/// The endings of files that contain text for people.
const ENDINGS: &[&str] = &[
    "cts", "go", "kt", "md", "mjs", "mts", "proto", "py", "pyi", "rs", "scenario", "sh", "swift",
    "toml", "ts", "txt", "xml", "yml",
];

/// Data and generated code.
const LEFT_OUT: &[&str] = &["proto/src/generated/", "tests/golden/"];

/// Tracked files. Paths begin at the root of the project.
pub struct Tree {
    /// The paths of all files.
    pub paths: Vec<String>,
    /// The content of the files that contain text for people, by path.
    pub texts: BTreeMap<String, String>,
}

impl Tree {
    /// Reads the project. Returns `None`, and prints that the test is skipped, if it is not a git checkout.
    pub fn read() -> Option<Tree> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        if !root.join(".git").exists() {
            println!("skipped: this copy of the sources is not a git checkout");
            return None;
        }
        // Without this option, git refuses a checkout that belongs to another user.
        let list = ["-c", "safe.directory=*", "ls-files", "-z"];
        let listed = Command::new("git").args(list).current_dir(root).output().unwrap();
        let errors = String::from_utf8_lossy(&listed.stderr);
        assert!(listed.status.success(), "git cannot list the files of the project: {errors}");
        let listed = String::from_utf8(listed.stdout).unwrap();
        // A tracked file may have been deleted in this checkout.
        let paths = listed.split_terminator('\0').filter(|path| root.join(path).exists());
        let paths: Vec<String> = paths.map(str::to_owned).collect();

        let mut texts = BTreeMap::new();
        for path in &paths {
            if has_ending(path, ENDINGS) && !LEFT_OUT.iter().any(|it| path.starts_with(it)) {
                let bytes = std::fs::read(root.join(path)).unwrap();
                texts.insert(path.clone(), String::from_utf8_lossy(&bytes).into_owned());
            }
        }
        Some(Tree { paths, texts })
    }

    /// A project that consists of these paths and texts.
    pub fn of(files: &[(&str, &str)]) -> Tree {
        let texts: BTreeMap<String, String> =
            files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect();
        Tree { paths: texts.keys().cloned().collect(), texts }
    }
}

/// Whether `path` ends with a dot and one of `endings`.
pub fn has_ending(path: &str, endings: &[&str]) -> bool {
    path.rsplit_once('.').is_some_and(|(_, ending)| endings.contains(&ending))
}
