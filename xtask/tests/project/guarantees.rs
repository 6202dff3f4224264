//! `docs/concepts/guarantees.md` states each promise with its limits. `docs/internals/guarantee-tests.md` names its tests
//! under the same heading: a file in backquotes, and then the names of its tests.

use std::path::Path;

const REQUIRED_LABELS: [&str; 3] = ["**Against:**", "**Needs:**", "**Not covered:**"];

/// The text of a file of the project; empty if it is missing.
fn read(file: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file);
    std::fs::read_to_string(path).unwrap_or_default()
}

/// The tests that `text` names, with their files.
fn named_tests(text: &str) -> Vec<(&str, &str)> {
    let mut file = None;
    let mut tests = Vec::new();
    for quoted in text.split('`').skip(1).step_by(2) {
        match quoted.ends_with(".rs") {
            true => file = Some(quoted),
            false => tests.extend(file.map(|file| (file, quoted))),
        }
    }
    tests
}

/// Whether `source` has a test function with this name.
fn has_test(source: &str, name: &str) -> bool {
    let Some((before, _)) = source.split_once(&format!("fn {name}()")) else { return false };
    // Between the attribute and the name are only other attributes.
    let attributes = before.rsplit(['}', ';']).next().unwrap();
    attributes.contains("#[test]") || attributes.contains("#[tokio::test")
}

#[test]
fn each_promise_has_its_limits_and_a_test_that_exists() {
    let page = read("docs/concepts/guarantees.md");
    let mut promises = Vec::new();
    for section in page.split("\n### ").skip(1) {
        let (promise, text) = section.split_once('\n').unwrap();
        let text = text.split("\n## ").next().unwrap();
        for label in REQUIRED_LABELS {
            assert!(text.contains(label), "{promise}: {label} is missing");
        }
        promises.push(promise);
    }

    let test_list_page = read("docs/internals/guarantee-tests.md");
    let mut sections = test_list_page.split("\n## ");
    let mut tests = named_tests(sections.next().unwrap());
    let mut tested_promises = Vec::new();
    for section in sections {
        let (promise, text) = section.split_once('\n').unwrap();
        let section_tests = named_tests(text);
        assert!(!section_tests.is_empty(), "{promise}: it names no test");
        tests.extend(section_tests);
        tested_promises.push(promise);
    }
    assert_eq!(
        promises, tested_promises,
        "both pages must have the same promises in the same order"
    );
    assert!(tests.len() > 20, "the page is incomplete");
    tests.retain(|(file, name)| !has_test(&read(file), name));
    assert!(tests.is_empty(), "these tests do not exist: {tests:#?}");
}

#[test]
fn a_function_without_the_attribute_is_not_a_test() {
    let source = "#[test]\nfn first() {}\n\nfn second() {}\n";
    assert_eq!(
        ["first", "second", "third"].map(|name| has_test(source, name)),
        [true, false, false]
    );
}
