//! The files of the project, as git tracks them.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

/// The endings of files that contain text for people.
const TEXT_EXTENSIONS: &[&str] = &[
    "cts", "go", "kt", "md", "mjs", "mts", "proto", "py", "pyi", "rs", "scenario", "sh", "swift",
    "toml", "ts", "txt", "xml", "yml",
];

/// Data and generated code.
const SKIPPED_PREFIXES: &[&str] = &["proto/src/generated/", "tests/golden/"];

/// Tracked files. Paths begin at the root of the project.
pub struct SourceTree {
    /// The paths of all files.
    pub paths: Vec<String>,
    /// The content of the files that contain text for people, by path.
    pub text_files: BTreeMap<String, String>,
}

impl SourceTree {
    /// Reads the project. Returns `None`, and prints that the test is skipped, if it is not a git checkout.
    pub fn read() -> Option<SourceTree> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        if !root.join(".git").exists() {
            println!("skipped: this copy of the sources is not a git checkout");
            return None;
        }
        // Without this option, git refuses a checkout that belongs to another user.
        let ls_files_args = ["-c", "safe.directory=*", "ls-files", "-z"];
        let listed = Command::new("git").args(ls_files_args).current_dir(root).output().unwrap();
        let errors = String::from_utf8_lossy(&listed.stderr);
        assert!(listed.status.success(), "git cannot list the files of the project: {errors}");
        let listed = String::from_utf8(listed.stdout).unwrap();
        // A tracked file may have been deleted in this checkout.
        let paths = listed.split_terminator('\0').filter(|path| root.join(path).exists());
        let paths: Vec<String> = paths.map(str::to_owned).collect();

        let mut texts = BTreeMap::new();
        for path in &paths {
            if has_extension(path, TEXT_EXTENSIONS)
                && !SKIPPED_PREFIXES.iter().any(|it| path.starts_with(it))
            {
                let bytes = std::fs::read(root.join(path)).unwrap();
                texts.insert(path.clone(), String::from_utf8_lossy(&bytes).into_owned());
            }
        }
        Some(SourceTree { paths, text_files: texts })
    }

    /// A project that consists of these paths and texts.
    pub fn from_files(files: &[(&str, &str)]) -> SourceTree {
        let texts: BTreeMap<String, String> =
            files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect();
        SourceTree { paths: texts.keys().cloned().collect(), text_files: texts }
    }
}

/// Whether `path` ends with a dot and one of `extensions`.
pub fn has_extension(path: &str, extensions: &[&str]) -> bool {
    path.rsplit_once('.').is_some_and(|(_, extension)| extensions.contains(&extension))
}
