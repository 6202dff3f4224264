//! Searches the text of the project for phrases that readers had to guess, and prints plain replacements. It reads all
//! tracked files: comments, messages and pages. The names of Rust and Python tests are read as sentences. Other names
//! in code do not match, because they are not split at `_`.
//!
//! Also searches for advice to install BlockDB from a public registry. None has it, so the name may be a stranger's.

use crate::source_tree::SourceTree;

/// The phrases and what to write instead.
const PHRASES: &[(&str, &str)] = &[
    ("whoever", "name the actor: the caller, the client, another thread, anyone who …"),
    ("those who", "name the actors: the callers that …, the clients that …"),
    ("nobody's business", "give the reason"),
    ("is told", "name the act: is returned, reported, logged, printed or sent"),
    ("are told", "name the act: are returned, reported, logged, printed or sent"),
    ("came of", "the result of …"),
    ("what is pending", "pending records"),
    ("it is none", "it is invalid, or missing"),
    ("that is none", "that is invalid, or an invalid …"),
    ("is no", "is not a …, or is an invalid …"),
    ("are no", "are not …, or are invalid …"),
    ("is there already", "already exists"),
    ("made anew", "made again, or rebuilt"),
    ("it anew", "it again, or a new one"),
    ("begin anew", "begin again"),
    ("beside a", "next to a …, together with a …, or while a … runs"),
    ("beside an", "next to an …, together with an …, or while an … runs"),
    ("beside the", "next to the …, together with the …, or while the … runs"),
    ("beside it", "next to it, or at the same time"),
    ("beside them", "next to them, or at the same time"),
    ("at hand", "available"),
    ("not ours", "third-party, or external"),
    ("of ours", "of BlockDB"),
    ("for who", "name the actor: for clients that …, for callers that …"),
    ("begin so", "begin with this"),
    ("has no place", "cannot be in …, or cannot contain …"),
    ("off the clock", "not measured"),
    ("stands in", "is in"),
    ("stands at", "is at"),
    ("lies in", "is in"),
    ("lies behind", "is held by, or is after"),
    ("lets go of", "releases"),
    ("does not go with", "cannot be combined with"),
];

/// Further phrases for the names of tests. In other text, they also have correct uses.
const PHRASES_IN_NAMES: &[(&str, &str)] = &[
    ("told", "name the act: returned, reported, logged, printed or sent"),
    ("tell", "name the act: return, report, log, print or send"),
    ("tells", "name the act: returns, reports, logs, prints or sends"),
    ("nobody", "name the actor: no caller, no client, no other thread"),
    ("somebody", "name the actor: a caller, a client, another thread"),
    ("go on", "continue, or resume"),
    ("goes on", "continues, or resumes"),
    ("gives way", "is aborted, or is replaced"),
    ("anew", "again"),
];

/// Correct text that contains one of [`PHRASES`].
const ALLOWED_PHRASES: &[&str] = &[
    "there is no",
    "there are no",
    "is no longer",
    "are no longer",
    "is no more",
    "are no more",
    "stands in for",
    // Documented commands select tests by this prefix.
    "writes go on",
];

/// A word with its line number, starting at 1.
type WordAtLine<'t> = (usize, &'t str);

/// Splits a text into words, without the punctuation before them. Comment markers are left out, so a phrase is also
/// found if it continues on the next line.
fn words(text: &str) -> Vec<WordAtLine<'_>> {
    let is_separator = |c: char| c.is_whitespace() || "\"`(".contains(c);
    let lines = (1..).zip(text.lines());
    let words =
        lines.flat_map(|(line, text)| text.split(is_separator).map(move |word| (line, word)));
    let words = words.map(|(line, word)| (line, word.trim_start_matches(is_punctuation)));
    words.filter(|(_, word)| !word.is_empty()).collect()
}

fn is_punctuation(c: char) -> bool {
    !c.is_alphanumeric()
}

/// Whether `words` begin with `phrase`. The first letter can be a capital, and punctuation can follow.
fn starts_with_phrase(words: &[WordAtLine<'_>], phrase: &str) -> bool {
    // For nearly all words, the first letter decides.
    let first_letter = |text: &str| text.chars().next().map(|c| c.to_ascii_lowercase());
    if words.first().and_then(|(_, word)| first_letter(word)) != first_letter(phrase) {
        return false;
    }
    let count = phrase.split(' ').count();
    let found: Vec<&str> = words.iter().take(count).map(|(_, word)| *word).collect();
    let found = found.join(" ");
    found.get(1..).map(|rest| rest.trim_end_matches(is_punctuation)) == phrase.get(1..)
}

/// Returns the line and the name of each test in a Rust or Python file.
fn test_names(text: &str) -> Vec<WordAtLine<'_>> {
    let mut names = Vec::new();
    let mut is_test = false;
    for (line, code) in (1..).zip(text.lines().map(str::trim_start)) {
        // Other attributes and comments can follow this attribute.
        is_test |= code.starts_with("#[test]") || code.starts_with("#[tokio::test");
        let code = code.trim_start_matches("pub ").trim_start_matches("async ");
        let rust_test = code.strip_prefix("fn ").filter(|_| is_test);
        if let Some(rest) = rust_test.or_else(|| code.strip_prefix("def test_")) {
            names.extend(rest.split(['(', '<']).next().map(|name| (line, name)));
            is_test = false;
        }
    }
    names
}

/// A line number, the phrase found there, and the advice.
type WordingFault = (usize, &'static str, &'static str);

/// Returns the faults in a text and in the names of its tests.
fn find_wording_faults(text: &str) -> Vec<WordingFault> {
    let mut faults = find_phrases(&words(text), PHRASES);
    for (line, name) in test_names(text) {
        let words: Vec<WordAtLine<'_>> = name.split('_').map(|word| (line, word)).collect();
        faults.extend(find_phrases(&words, PHRASES));
        faults.extend(find_phrases(&words, PHRASES_IN_NAMES));
    }
    faults
}

/// Returns a fault for each occurrence of one of `phrases`.
fn find_phrases(
    words: &[WordAtLine<'_>],
    phrases: &[(&'static str, &'static str)],
) -> Vec<WordingFault> {
    let mut faults = Vec::new();
    for (index, (line, _)) in words.iter().enumerate() {
        // Correct text can begin one word earlier: "there is no".
        let [here, before] = [&words[index..], &words[index.saturating_sub(1)..]];
        let matches_allowed_phrase =
            |text: &&str| starts_with_phrase(here, text) || starts_with_phrase(before, text);
        for (phrase, advice) in phrases {
            if starts_with_phrase(here, phrase)
                && !ALLOWED_PHRASES.iter().any(matches_allowed_phrase)
            {
                faults.push((*line, *phrase, *advice));
            }
        }
    }
    faults
}

#[test]
fn the_project_has_no_text_that_readers_must_guess() {
    let Some(mut tree) = SourceTree::read() else { return };
    // This file lists the phrases.
    tree.text_files.remove("xtask/tests/project/wording.rs");
    let mut found = Vec::new();
    for (path, text) in &tree.text_files {
        for (line, phrase, advice) in find_wording_faults(text) {
            found.push(format!("{path}:{line}: {phrase:?}; write: {advice}"));
        }
    }
    assert!(found.is_empty(), "{} unclear phrases:\n{}", found.len(), found.join("\n"));
}

#[test]
fn phrases_are_found_in_text_and_test_names_but_not_in_other_names() {
    let found_phrases = |text| {
        find_wording_faults(text)
            .iter()
            .map(|(line, phrase, _)| (*line, *phrase))
            .collect::<Vec<_>>()
    };
    assert_eq!(found_phrases("a\n/// Whoever, asks"), [(2, "whoever")]);
    assert_eq!(found_phrases("// an answer that is\n// none."), [(1, "that is none")]);
    assert_eq!(found_phrases("panic!(\"{name} is no item\")"), [(1, "is no")]);
    assert_eq!(found_phrases("#[test]\n#[ignore]\nfn a_fault_is_no_panic() {"), [(3, "is no")]);
    assert_eq!(
        found_phrases("#[tokio::test(start_paused)]\nasync fn it_tells() {"),
        [(2, "tells")]
    );
    assert_eq!(found_phrases("async def test_whoever_asks(db):"), [(1, "whoever")]);
    for text in [
        "there is no key",
        "(\"there is no key\")",
        "it is no longer open",
        "if it is None:",
        "let is_told = 1;",
        "#[test]\nfn there_is_no_key() {}\nfn is_told() {}",
        "def is_told():",
    ] {
        assert!(found_phrases(text).is_empty(), "{text}");
    }
}

/// Commands that fetch a package or an image by its name.
const INSTALL_COMMANDS: &[&str] = &[
    "cargo add",
    "cargo binstall",
    "cargo install",
    "docker pull",
    "docker run",
    "npm add",
    "npm exec",
    "npm i",
    "npm install",
    "npx",
    "pip install",
    "pip3 install",
    "pipx install",
    "pnpm add",
    "poetry add",
    "uv add",
    "uvx",
    "yarn add",
];

/// With one of these, such a command fetches no name from a registry.
const NON_REGISTRY_OPTIONS: &[&str] =
    &["--git ", "--no-index", "--no-install", "--offline", "--path ", "--pull never", "git+"];

/// Whether an argument is the name of a package or an image of BlockDB, and not a file or an address.
fn is_own_package(argument: &str) -> bool {
    let name = argument.trim_start_matches(['"', '\'', '\\']);
    let is_file = name.contains('/') || name.contains(".tgz") || name.contains(".whl");
    name.starts_with("@blockdb/") || (name.starts_with("blockdb") && !is_file)
}

/// Returns the commands in `text` that would fetch BlockDB from a registry.
fn registry_commands(text: &str) -> Vec<String> {
    let text = text.replace('\r', "").replace("\\\n", " ");
    let mut found = Vec::new();
    for installer in INSTALL_COMMANDS {
        for (start, _) in text.match_indices(installer) {
            let (before, rest) = text.split_at(start);
            // In backquotes, a command can continue on the next line.
            let terminators: &[char] =
                if before.ends_with('`') { &['`'] } else { &['`', '\n', '#'] };
            let words: Vec<&str> =
                rest.split(terminators).next().unwrap().split_whitespace().collect();
            let command = words.join(" ");
            if command.starts_with(&format!("{installer} "))
                && words.iter().any(|word| is_own_package(word))
                && !NON_REGISTRY_OPTIONS.iter().any(|option| command.contains(option))
            {
                found.push(command);
            }
        }
    }
    found
}

/// Whether a page shows BlockDB as a dependency for Maven or Gradle, and names no local repository.
fn lacks_local_repository(page: &str) -> bool {
    let has_any = |texts: [&str; 2]| texts.iter().any(|text| page.contains(text));
    has_any(["<artifactId>blockdb<", "blockdb:blockdb:"])
        && !has_any(["maven.repo.local", "mavenLocal()"])
}

#[test]
fn no_text_advises_to_install_blockdb_from_a_registry() {
    let Some(mut tree) = SourceTree::read() else { return };
    // The next test has such commands.
    tree.text_files.remove("xtask/tests/project/wording.rs");
    let mut found = Vec::new();
    for (path, text) in &tree.text_files {
        found.extend(registry_commands(text).iter().map(|command| format!("{path}: {command}")));
        if path.ends_with(".md") && lacks_local_repository(text) {
            found.push(format!("{path}: a dependency without a local repository"));
        }
    }
    assert!(found.is_empty(), "no public registry has BlockDB:\n{}", found.join("\n"));
}

#[test]
fn names_in_registries_are_found_but_not_files_and_git_addresses() {
    for text in [
        "pip install blockdb",
        r#"install it with `pip install \"blockdb[sql]\"`, or with `cargo install --path sql`"#,
        "run `npm install\n@blockdb/verifier` first",
        "$ npx blockdb serve",
        "cargo install --locked \\\n  blockdb-cli",
        "docker run --rm blockdb:latest",
    ] {
        assert_eq!(registry_commands(text).len(), 1, "{text}");
    }
    for text in [
        "pip install --no-index --find-links dist blockdb",
        "pip install duckdb  # next to blockdb\nblockdb demo",
        "npm install blockdb-0.1.0.tgz",
        "npm installs blockdb",
        "`npx --no-install blockdb serve`",
        "cargo add blockdb --git ADDRESS",
    ] {
        assert!(registry_commands(text).is_empty(), "{text}");
    }
    assert!(lacks_local_repository("implementation(\"blockdb:blockdb:0.1.0\")"));
    assert!(!lacks_local_repository("-Dmaven.repo.local=/a <artifactId>blockdb</artifactId>"));
}
