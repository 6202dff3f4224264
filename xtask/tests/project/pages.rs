//! Checks the Markdown pages: their links, the files that they name, and their place in the index. Also checks the pages
//! that comments and messages name.

use std::collections::{BTreeMap, BTreeSet};

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use crate::source_tree::{SourceTree, has_extension};

/// The table of contents. The site of the manual has only the pages that it lists.
const INDEX_PAGE: &str = "docs/SUMMARY.md";

/// A name with one of these endings means a file of the project, even without its folder.
const SOURCE_EXTENSIONS: &[&str] =
    &["kt", "md", "mjs", "proto", "py", "pyi", "rs", "scenario", "sh", "swift", "ts"];

/// Beginnings of names that look like paths of the project, but are results of a build.
const BUILD_OUTPUT_PREFIXES: &[&str] =
    &["node/blockdb-", "node/native", "sql/blockdb-sql-", "add-ons/sql/target/"];

/// What a page contains outside of its code blocks.
#[derive(Default)]
struct Page {
    /// The anchors of its headings.
    anchors: BTreeSet<String>,
    /// The text and the destination of each link and picture.
    links: Vec<(String, String)>,
    /// The texts in backquotes.
    code_spans: Vec<String>,
}

impl Page {
    fn parse(markdown: &str) -> Page {
        let mut page = Page::default();
        // The text so far, and where the open headings and links begin in it.
        let mut text = String::new();
        let mut open_element_offsets = Vec::new();
        let mut destinations = Vec::new();
        for event in Parser::new_ext(markdown, Options::ENABLE_TABLES) {
            match event {
                Event::Text(part) => text += &part,
                Event::SoftBreak => text += " ",
                Event::Code(code) => {
                    text += &code;
                    page.code_spans.push(code.into_string());
                }
                Event::Start(Tag::Heading { .. }) => open_element_offsets.push(text.len()),
                Event::End(TagEnd::Heading(_)) => {
                    page.add_heading(&text[open_element_offsets.pop().unwrap()..])
                }
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    open_element_offsets.push(text.len());
                    destinations.push(dest_url.into_string());
                }
                Event::End(TagEnd::Link | TagEnd::Image) => {
                    let link_text = text[open_element_offsets.pop().unwrap()..].to_owned();
                    page.links.push((link_text, destinations.pop().unwrap()));
                }
                _ => {}
            }
        }
        page
    }

    /// Adds the anchor of a heading. A repeated heading gets a number, as on GitHub.
    fn add_heading(&mut self, heading: &str) {
        let base_anchor = anchor(heading);
        let mut numbered = base_anchor.clone();
        for number in 1.. {
            if self.anchors.insert(numbered) {
                break;
            }
            numbered = format!("{base_anchor}-{number}");
        }
    }
}

/// The anchor that GitHub gives to a heading.
pub fn anchor(heading: &str) -> String {
    let mut anchor = heading.to_lowercase().replace(' ', "-");
    anchor.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
    anchor
}

/// The Markdown files of the project, by path.
fn pages(tree: &SourceTree) -> BTreeMap<&str, Page> {
    let pages = tree.text_files.iter().filter(|(path, _)| path.ends_with(".md"));
    pages.map(|(path, text)| (path.as_str(), Page::parse(text))).collect()
}

/// The paths of all files and folders.
fn file_and_folder_paths(tree: &SourceTree) -> BTreeSet<&str> {
    let mut entries = BTreeSet::new();
    for path in &tree.paths {
        entries.insert(path.as_str());
        entries.extend(path.match_indices('/').map(|(end, _)| &path[..end]));
    }
    entries
}

/// Returns the path and the anchor to which a link on the page `from` leads. The anchor can be empty.
fn resolve_link<'l>(from: &str, link: &'l str) -> (String, &'l str) {
    let (relative, anchor) = link.split_once('#').unwrap_or((link, ""));
    let mut parts: Vec<&str> = from.split('/').collect();
    if !relative.is_empty() {
        parts.pop();
    }
    for part in relative.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => {
                parts.truncate(parts.len() - 1)
            }
            _ => parts.push(part),
        }
    }
    (parts.join("/"), anchor)
}

/// Whether `name` is `path`, or its last components.
fn is_path_suffix(path: &str, name: &str) -> bool {
    path.strip_suffix(name).is_some_and(|rest| rest.is_empty() || rest.ends_with('/'))
}

fn is_path_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || "./-_".contains(c)
}

/// Links to a missing file or heading, and links that show the name of another page. Web addresses are not checked.
fn broken_links(tree: &SourceTree) -> Vec<String> {
    let pages = pages(tree);
    let entries = file_and_folder_paths(tree);
    let mut faults = Vec::new();
    for (from, page) in &pages {
        for (link_text, link) in page.links.iter().filter(|(_, link)| !link.contains(':')) {
            let (path, anchor) = resolve_link(from, link);
            let lacks_anchor = |to: &Page| !anchor.is_empty() && !to.anchors.contains(anchor);
            let is_text_a_page_name =
                link_text.ends_with(".md") && link_text.chars().all(is_path_char);
            if !entries.contains(path.as_str()) {
                faults.push(format!("{from}: the link {link} leads to no tracked file"));
            } else if pages.get(path.as_str()).is_some_and(lacks_anchor) {
                faults.push(format!("{from}: the link {link} leads to no heading"));
            } else if is_text_a_page_name
                && !is_path_suffix(&path, link_text.trim_start_matches("../"))
            {
                faults.push(format!("{from}: the link {link} is shown as {link_text}"));
            }
        }
    }
    faults
}

/// Names in backquotes that mean a file or a folder of the project, which does not exist. A name means one if it has the
/// ending of a source file, or begins with a folder of the root. It can leave out its first folders, and the ending `.rs`.
fn missing_files(tree: &SourceTree) -> Vec<String> {
    let entries = file_and_folder_paths(tree);
    let mut faults = Vec::new();
    for (from, page) in pages(tree) {
        for quoted in page.code_spans.iter().filter(|quoted| quoted.chars().all(is_path_char)) {
            let name = quoted.trim_start_matches("../").trim_end_matches('/');
            let is_source = has_extension(name, SOURCE_EXTENSIONS) && !name.starts_with('.');
            let is_below_root = name.split_once('/').is_some_and(|(top, _)| entries.contains(top));
            if !(is_source || is_below_root)
                || BUILD_OUTPUT_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
            {
                continue;
            }
            let module = format!("{name}.rs");
            if !entries
                .iter()
                .any(|path| is_path_suffix(path, name) || is_path_suffix(path, &module))
            {
                faults.push(format!("{from}: there is no tracked file {quoted}"));
            }
        }
    }
    faults
}

/// Pages and headings of the manual that a text names, and that do not exist. A heading is named as an anchor, or in the form
/// of messages: `see "HEADING" in PAGE`.
fn missing_pages(tree: &SourceTree) -> Vec<String> {
    let pages = pages(tree);
    let mut faults = Vec::new();
    for (from, text) in tree.text_files.iter().filter(|(_, text)| text.contains("docs/")) {
        // Comments and string literals continue over several lines.
        let text = text.replace('\\', "");
        let words = text.split_whitespace().filter(|word| !["//", "///", "//!"].contains(word));
        let text = words.collect::<Vec<_>>().join(" ");
        for (start, _) in text.match_indices("docs/") {
            let (before, rest) = text.split_at(start);
            let word = rest.split(|c| !is_path_char(c) && c != '#').next().unwrap();
            let word = word.trim_end_matches('.');
            let (path, fragment) = word.split_once('#').unwrap_or((word, ""));
            // Other projects have such a folder too.
            let is_in_this_project = !before.trim_end_matches("../").ends_with(is_path_char);
            if !is_in_this_project || !path.ends_with(".md") {
                continue;
            }
            let heading = before.strip_suffix("\" in ").and_then(|it| it.rsplit('"').next());
            let expected_anchor = heading.map_or(fragment.to_owned(), anchor);
            match pages.get(path) {
                None => faults.push(format!("{from}: there is no page {path}")),
                Some(page)
                    if expected_anchor.is_empty() || page.anchors.contains(&expected_anchor) => {}
                Some(_) => faults.push(format!("{from}: {path} has no heading {expected_anchor}")),
            }
        }
    }
    faults
}

/// Pages of the manual that its index does not link to.
fn unlisted_pages(tree: &SourceTree) -> Vec<String> {
    let pages = pages(tree);
    let links = pages[INDEX_PAGE].links.iter();
    let listed: BTreeSet<String> =
        links.map(|(_, link)| resolve_link(INDEX_PAGE, link).0).collect();
    let manual = pages.keys().filter(|path| path.starts_with("docs/") && **path != INDEX_PAGE);
    let unlisted = manual.filter(|path| !listed.contains(**path));
    unlisted.map(|path| format!("{path}: add it to {INDEX_PAGE}")).collect()
}

/// Fails with all faults that `check` finds in the project.
fn assert_no_faults(check: fn(&SourceTree) -> Vec<String>) {
    let Some(mut tree) = SourceTree::read() else { return };
    // The last tests of this file name pages that do not exist.
    tree.text_files.remove("xtask/tests/project/pages.rs");
    let faults = check(&tree);
    assert!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults.join("\n"));
}

#[test]
fn each_link_leads_to_a_file_and_a_heading() {
    assert_no_faults(broken_links);
}

#[test]
fn each_file_that_a_page_names_exists() {
    assert_no_faults(missing_files);
}

#[test]
fn each_page_that_a_comment_or_a_message_names_exists() {
    assert_no_faults(missing_pages);
}

#[test]
fn the_index_lists_each_page() {
    assert_no_faults(unlisted_pages);
}

#[test]
fn broken_links_are_found_in_text_and_tables_but_not_in_code() {
    let page = "# The `verify` call: a start\n## Again\n## Again\n\
        [a](#the-verify-call-a-start) [b](#again-1) [c](../core/) [d](https://example.org/x.md)\n\
        [README.md](../README.md) `[e](in-code.md)`\n\n```\n# Comment\n[f](in-block.md)\n```\n\n\
        | x |\n|---|\n| [g](gone.md) |\n\n[h](#comment) [old.md](a.md) [i](../../README.md)";
    let tree =
        SourceTree::from_files(&[("README.md", ""), ("core/lib.rs", ""), ("docs/a.md", page)]);
    let expected = [
        "docs/a.md: the link gone.md leads to no tracked file",
        "docs/a.md: the link #comment leads to no heading",
        "docs/a.md: the link a.md is shown as old.md",
        "docs/a.md: the link ../../README.md leads to no tracked file",
    ];
    assert_eq!(broken_links(&tree), expected);
}

#[test]
fn missing_files_are_found_but_other_names_are_not_checked() {
    let page = "`log/writer.rs` `core/src/log/` `core/src/log/writer` `./data` `application/cbor` `.rs` \
        `riter.rs` `core/src/table`";
    let tree = SourceTree::from_files(&[("core/src/log/writer.rs", ""), ("a.md", page)]);
    let expected = [
        "a.md: there is no tracked file riter.rs",
        "a.md: there is no tracked file core/src/table",
    ];
    assert_eq!(missing_files(&tree), expected);
}

#[test]
fn missing_pages_and_headings_are_found_in_comments_and_messages() {
    let source = r#"
        // See docs/a.md#damaged-files, "Damaged
        // files" in docs/a.md, https://example.org/docs/other.md and docs/gone.md.
        include_str!("../docs/moved.md");
        "see \"A wrong \
         clock\" in docs/a.md""#;
    let tree = SourceTree::from_files(&[("docs/a.md", "## Damaged files"), ("lib.rs", source)]);
    let expected = [
        "lib.rs: there is no page docs/gone.md",
        "lib.rs: there is no page docs/moved.md",
        "lib.rs: docs/a.md has no heading a-wrong-clock",
    ];
    assert_eq!(missing_pages(&tree), expected);
}

#[test]
fn unlisted_pages_are_found() {
    let tree = SourceTree::from_files(&[
        (INDEX_PAGE, "[a](a.md#part) [Rust](guides/rust.md)"),
        ("docs/a.md", ""),
        ("docs/b.md", ""),
        ("docs/guides/rust.md", ""),
    ]);
    assert_eq!(unlisted_pages(&tree), ["docs/b.md: add it to docs/SUMMARY.md"]);
}
