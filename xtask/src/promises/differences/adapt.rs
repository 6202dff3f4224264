//! Changes the extracted tests as the list says: replaces texts, and removes Rust code that is left out.

use std::path::Path;

use anyhow::{Context, ensure};

use super::{Difference, Effect, Replacement};
use crate::promises::old_sources::{self, files_below};
use crate::promises::suite::{Suite, SuiteKind};
use crate::workspace::path_arg;

/// The extensions of the files in which texts are replaced. Other files in the folders of tests are binary data.
const TEXT_EXTENSIONS: [&str; 9] =
    ["cts", "json", "md", "mjs", "mts", "py", "rs", "scenario", "txt"];

/// Tests that one entry has removed from a suite.
pub struct LeftOutTests {
    pub suite: Suite,
    pub reason: String,
    pub count: usize,
}

/// Applies the list to the sources of `commits`. Fails if an entry changes nothing in any of its commits.
pub fn adapt_sources(
    differences: &[Difference],
    commits: &[&'static str],
) -> anyhow::Result<Vec<LeftOutTests>> {
    let mut left_out = Vec::new();
    for difference in differences {
        let mut is_used = false;
        for &commit in difference.commits.iter().filter(|commit| commits.contains(commit)) {
            let root = old_sources::folder(commit);
            match &difference.effect {
                Effect::Fails(_) => is_used = true,
                Effect::Replaces(replacement) => is_used |= replace(&root, replacement)?,
                Effect::LeavesOut(name) => {
                    let Some(count) = leave_out(&root, name)? else { continue };
                    let kind = SuiteKind::of_test(name).expect("the parser has checked the name");
                    let reason = difference.reason.clone();
                    left_out.push(LeftOutTests { suite: Suite { commit, kind }, reason, count });
                    is_used = true;
                }
            }
        }
        let has_other_commits = difference.commits.iter().any(|it| !commits.contains(it));
        ensure!(
            is_used || has_other_commits,
            "an entry changes nothing: {:?}; remove it from tests/promises",
            difference.effect
        );
    }
    Ok(left_out)
}

/// Returns whether any file contained the old text.
fn replace(root: &Path, replacement: &Replacement) -> anyhow::Result<bool> {
    let mut is_found = false;
    for path in &replacement.paths {
        for file in files_below(&root.join(path))? {
            if !file.extension().is_some_and(|found| TEXT_EXTENSIONS.iter().any(|it| found == *it))
            {
                continue;
            }
            let text = read(&file)?;
            if text.contains(&replacement.old) {
                std::fs::write(&file, text.replace(&replacement.old, &replacement.new))?;
                is_found = true;
            }
        }
    }
    Ok(is_found)
}

/// Removes a module or a function. Returns the number of removed tests, or `None` if the commit lacks this code.
fn leave_out(root: &Path, name: &str) -> anyhow::Result<Option<usize>> {
    let (module, function) = match name.split_once("::") {
        Some((module, function)) => (module, Some(function)),
        None => (name, None),
    };
    let mut files = files_below(&root.join(module).with_extension("rs"))?;
    files.extend(files_below(&root.join(module))?);
    files.retain(|file| file.extension().is_some_and(|extension| extension == "rs"));

    let mut removed_count = None;
    for file in files {
        let text = read(&file)?;
        // An empty file keeps the declaration of its module valid.
        let remaining = function.map_or_else(String::new, |name| without_function(&text, name));
        if remaining != text {
            *removed_count.get_or_insert(0) += count_tests(&text) - count_tests(&remaining);
            std::fs::write(&file, remaining)?;
        }
    }
    Ok(removed_count)
}

/// Removes a top-level function with its attributes and comments. It relies on the layout of rustfmt.
fn without_function(text: &str, name: &str) -> String {
    let Some(signature) = text.find(&format!("\nfn {name}(")) else { return text.to_owned() };
    let start = text[..signature].rfind("\n\n").unwrap_or(0);
    let closing_line = "\n}\n";
    let rest = text[signature..].split_once(closing_line).map_or("", |(_, rest)| rest);
    format!("{}\n{rest}", &text[..start])
}

fn count_tests(text: &str) -> usize {
    let is_test = |line: &&str| line.starts_with("#[test]") || line.starts_with("#[tokio::test");
    text.lines().map(str::trim_start).filter(is_test).count()
}

fn read(file: &Path) -> anyhow::Result<String> {
    std::fs::read_to_string(file).with_context(|| path_arg(file))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST_TEST: &str = "use a;\n\n#[test]\nfn first() {\n    old();\n}\n";
    const SECOND_TEST: &str = "\n/// A comment.\n#[test]\nfn second() {\n    {\n    }\n}\n";

    /// Sources with the module `kill`, which has three tests in two files.
    fn sources() -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("kill")).unwrap();
        std::fs::write(root.path().join("kill.rs"), [FIRST_TEST, SECOND_TEST].concat()).unwrap();
        std::fs::write(root.path().join("kill/more.rs"), FIRST_TEST).unwrap();
        root
    }

    #[test]
    fn a_module_is_left_out_with_its_folder_and_its_tests_are_counted() {
        let root = sources();
        assert_eq!(leave_out(root.path(), "kill").unwrap(), Some(3));
        assert_eq!(read(&root.path().join("kill/more.rs")).unwrap(), "");
        assert_eq!(leave_out(root.path(), "missing").unwrap(), None);
    }

    #[test]
    fn a_function_is_left_out_without_its_neighbours() {
        let root = sources();
        assert_eq!(leave_out(root.path(), "kill::second").unwrap(), Some(1));
        assert_eq!(read(&root.path().join("kill.rs")).unwrap(), FIRST_TEST);
        assert_eq!(leave_out(root.path(), "kill::second").unwrap(), None);
    }

    #[test]
    fn a_text_is_replaced_only_in_the_named_paths() {
        let root = sources();
        let paths = vec!["kill".to_owned(), "missing".to_owned()];
        let replacement = Replacement { paths, old: "old()".to_owned(), new: "new()".to_owned() };
        assert!(replace(root.path(), &replacement).unwrap());
        assert!(!replace(root.path(), &replacement).unwrap());
        assert!(read(&root.path().join("kill.rs")).unwrap().contains("old()"));
    }
}
