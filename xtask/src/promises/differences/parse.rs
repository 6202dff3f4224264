//! Parses one file of the list.

use std::iter::Peekable;

use anyhow::{Context, bail, ensure};

use super::{Difference, Effect, Replacement};
use crate::promises::PROMISED_COMMITS;
use crate::promises::suite::SuiteKind;

/// The lines `reason:`, `commits:` and `in:` that apply to the next entries.
#[derive(Default)]
struct Headings {
    reason: String,
    commits: Vec<&'static str>,
    paths: Vec<String>,
}

pub fn parse(text: &str) -> anyhow::Result<Vec<Difference>> {
    let mut differences = Vec::new();
    let mut headings = Headings::default();
    let mut lines = (1..).zip(text.lines()).peekable();
    while let Some((number, line)) = lines.next() {
        let difference = parse_line(line, &mut lines, &mut headings);
        differences.extend(difference.with_context(|| format!("line {number}"))?);
    }
    Ok(differences)
}

/// Returns the entry that begins in `line`, and takes its other lines from `rest`. Returns `None` for a heading or a comment.
fn parse_line<'t>(
    line: &'t str,
    rest: &mut Peekable<impl Iterator<Item = (usize, &'t str)>>,
    headings: &mut Headings,
) -> anyhow::Result<Option<Difference>> {
    if line.is_empty() || line.starts_with('#') {
        return Ok(None);
    }
    let effect = match line.split_once(' ') {
        Some(("reason:", reason)) => {
            *headings = Headings { reason: reason.to_owned(), ..Headings::default() };
            return Ok(None);
        }
        Some(("commits:", commits)) => {
            headings.commits = parse_commits(commits)?;
            return Ok(None);
        }
        Some(("in:", paths)) => {
            headings.paths = paths.split(' ').map(str::to_owned).collect();
            return Ok(None);
        }
        Some(("fails:", name)) => Effect::Fails(parse_test_name(name)?),
        Some(("omit:", name)) => Effect::LeavesOut(parse_test_name(name)?),
        Some(("-", first_line)) => {
            ensure!(!headings.paths.is_empty(), "a replacement needs a line `in:` before it");
            let mut old = vec![first_line];
            old.extend(take_marked_lines(rest, '-'));
            let new = take_marked_lines(rest, '+');
            ensure!(!new.is_empty(), "the lines with `-` need a line with `+` after them");
            let paths = headings.paths.clone();
            Effect::Replaces(Replacement { paths, old: old.join("\n"), new: new.join("\n") })
        }
        _ => bail!("unknown line {line:?}; see docs/internals/promises.md"),
    };
    ensure!(
        !headings.reason.is_empty() && !headings.commits.is_empty(),
        "an entry needs the lines `reason:` and `commits:` before it"
    );
    let commits = headings.commits.clone();
    Ok(Some(Difference { reason: headings.reason.clone(), commits, effect }))
}

/// Parses a commit, or the range `FIRST..LAST`, which includes both ends.
fn parse_commits(text: &str) -> anyhow::Result<Vec<&'static str>> {
    let position = |commit: &str| {
        let position = PROMISED_COMMITS.iter().position(|promised| *promised == commit);
        position.with_context(|| format!("unknown commit {commit:?}; use {PROMISED_COMMITS:?}"))
    };
    let (first, last) = text.split_once("..").unwrap_or((text, text));
    let range = position(first)?..=position(last)?;
    ensure!(!range.is_empty(), "{text} is empty; begin with the older commit");
    Ok(PROMISED_COMMITS[range].to_vec())
}

fn parse_test_name(name: &str) -> anyhow::Result<String> {
    ensure!(SuiteKind::of_test(name).is_some(), "{name:?} does not begin with a folder of tests");
    Ok(name.to_owned())
}

/// Takes the next lines that begin with `mark`. Returns them without the mark and its space.
fn take_marked_lines<'t>(
    lines: &mut Peekable<impl Iterator<Item = (usize, &'t str)>>,
    mark: char,
) -> Vec<&'t str> {
    let mut taken = Vec::new();
    while let Some((_, line)) = lines.next_if(|(_, line)| line.starts_with(mark)) {
        let text = &line[mark.len_utf8()..];
        taken.push(text.strip_prefix(' ').unwrap_or(text));
    }
    taken
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADINGS: &str = "# A comment.\nreason: why\ncommits: afe84c7..02196c40\nin: a b\n";

    #[test]
    fn a_replacement_can_have_several_lines_and_an_empty_result() {
        let differences =
            parse(&format!("{HEADINGS}- one\n-   two\n+ three\n- four\n+\n")).unwrap();
        let expected = [("one\n  two", "three"), ("four", "")].map(|(old, new)| Difference {
            reason: "why".to_owned(),
            commits: vec!["afe84c7", "1852cce0", "02196c40"],
            effect: Effect::Replaces(Replacement {
                paths: vec!["a".to_owned(), "b".to_owned()],
                old: old.to_owned(),
                new: new.to_owned(),
            }),
        });
        assert_eq!(differences, expected);
    }

    #[test]
    fn a_faulty_line_is_reported_with_its_number() {
        for (lines, number) in [
            ("- old", 5),
            ("+ new", 5),
            ("fails: elsewhere::test", 5),
            ("commits: 1234567", 5),
            ("commits: 02196c40..afe84c7", 5),
            ("reason: another\nfails: cli/tests/a::b", 6),
            ("reason: another\ncommits: afe84c7\n- old\n+ new", 7),
        ] {
            let error = parse(&format!("{HEADINGS}{lines}")).unwrap_err();
            assert_eq!(error.to_string(), format!("line {number}"), "{lines}");
        }
    }
}
