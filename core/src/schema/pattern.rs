//! The patterns of a schema and of `$regex`: regular expressions that are searched for in a text, in time linear in
//! the text. The syntax is that of the crate `regex`. As JSON Schema recommends, character classes
//! have their meaning in ECMA-262: `\d`, `\w` and `\b` only include ASCII. The length of a pattern and
//! the memory for matching it are limited.
//!
//! A linear matcher supports no back-references and no look-around, so both are refused. The
//! exception are look-aheads directly after a leading `^`, which pydantic and zod generate for
//! decimals and mail addresses. Each of them is compiled as a separate pattern.

use std::collections::HashMap;
use std::sync::Arc;

use regex::{Regex, RegexBuilder};

use crate::limits::{
    FILTER_PATTERN_PROGRAM_BYTES_MAX, SCHEMA_DEPTH_MAX, SCHEMA_PATTERN_BYTES_MAX,
    SCHEMA_PATTERN_CACHE_BYTES_MAX, SCHEMA_PATTERN_PROGRAM_BYTES_MAX,
};

/// A compiled pattern.
#[derive(Debug)]
pub(crate) struct RegexPattern {
    text: String,
    regex: Regex,
    /// Look-aheads at the beginning, and whether each must match.
    look_aheads: Vec<(bool, Regex)>,
}

impl RegexPattern {
    /// Whether the pattern is found anywhere in `text`.
    pub(crate) fn is_found_in(&self, text: &str) -> bool {
        self.regex.is_match(text)
            && self
                .look_aheads
                .iter()
                .all(|(must_match, look_ahead)| look_ahead.is_match(text) == *must_match)
    }

    /// The text of the pattern.
    pub(super) fn as_str(&self) -> &str {
        &self.text
    }
}

/// Compiles the patterns of one schema. Equal patterns are compiled once, and all share one budget.
pub(crate) struct PatternCompiler<'s> {
    cache: HashMap<&'s str, Result<Arc<RegexPattern>, String>>,
    budget_bytes: usize,
    remaining_bytes: usize,
    /// `schema` or `filter`, for error messages.
    owner_kind: &'static str,
}

impl<'s> PatternCompiler<'s> {
    pub(super) fn new() -> Self {
        Self::with_budget("schema", SCHEMA_PATTERN_PROGRAM_BYTES_MAX)
    }

    /// For the patterns of one filter.
    pub(crate) fn for_filter() -> Self {
        Self::with_budget("filter", FILTER_PATTERN_PROGRAM_BYTES_MAX)
    }

    fn with_budget(owner_kind: &'static str, budget_bytes: usize) -> Self {
        PatternCompiler {
            cache: HashMap::new(),
            budget_bytes,
            remaining_bytes: budget_bytes,
            owner_kind,
        }
    }

    /// Returns the compiled pattern, or one line that describes the fault in `text`.
    pub(super) fn get_or_compile(&mut self, text: &'s str) -> Result<Arc<RegexPattern>, String> {
        if let Some(cached) = self.cache.get(text) {
            return cached.clone();
        }
        let compiled = self.compile(text);
        self.cache.insert(text, compiled.clone());
        compiled
    }

    /// Like [`PatternCompiler::get_or_compile`], without keeping the result.
    pub(crate) fn compile(&mut self, text: &str) -> Result<Arc<RegexPattern>, String> {
        if text.len() > SCHEMA_PATTERN_BYTES_MAX {
            return Err(format!("{} bytes, the limit is {SCHEMA_PATTERN_BYTES_MAX}", text.len()));
        }
        let (look_aheads, rest) =
            split_look_aheads(text).unwrap_or_else(|| (Vec::new(), text.to_owned()));
        let regex = self.compile_regex(&rest)?;
        let programs = look_aheads.into_iter().map(|(must_match, text)| {
            self.compile_regex(&text).map(|program| (must_match, program))
        });
        let look_aheads = programs.collect::<Result<_, String>>()?;
        Ok(Arc::new(RegexPattern { text: text.to_owned(), regex, look_aheads }))
    }

    /// The crate does not report the size of a compiled pattern, only whether it is within a limit.
    /// So this tries increasing limits. Failed attempts take time too, so they use up the budget.
    fn compile_regex(&mut self, text: &str) -> Result<Regex, String> {
        let translated = translate_ecma_classes(text);
        let mut limit_bytes = SCHEMA_PATTERN_PROGRAM_BYTES_MAX / 512;
        while self.remaining_bytes > 0 {
            let bytes = limit_bytes.min(self.remaining_bytes);
            let compiled = RegexBuilder::new(&translated)
                .size_limit(bytes)
                .dfa_size_limit(SCHEMA_PATTERN_CACHE_BYTES_MAX)
                .nest_limit(SCHEMA_DEPTH_MAX as u32)
                .build();
            match compiled {
                Err(regex::Error::CompiledTooBig(_)) if limit_bytes < self.remaining_bytes => {
                    limit_bytes *= 2
                }
                Err(regex::Error::CompiledTooBig(_)) => self.remaining_bytes = 0,
                other => {
                    self.remaining_bytes -= bytes;
                    return other.map_err(|error| error_summary(&error.to_string()));
                }
            }
        }
        let PatternCompiler { budget_bytes, owner_kind, .. } = self;
        Err(format!(
            "more than the {budget_bytes} bytes that the programs of all patterns of a {owner_kind} may take"
        ))
    }
}

/// The way around a refused pattern that a library has generated, and that the user has never seen.
pub(super) fn advice_on_generated_pattern(text: &str) -> Option<&'static str> {
    text.starts_with("^(?!^[-+.]*$)[+-]?0*(?:").then_some(
        "pydantic 2.12 and 2.13 write this pattern for a Decimal with max_digits; upgrade to pydantic 2.14, or \
         give the field the type Annotated[Decimal, WithJsonSchema({\"type\": \"string\"})], with which the model \
         still checks the digits",
    )
}

/// Splits `^(?!a)(?=b)c` into the look-aheads `^(?:a)` (must not match) and `^(?:b)` (must match), and
/// the rest `^c`. All of them begin at the start of the text, so they can be matched separately.
/// Returns `None` if the pattern has another form.
fn split_look_aheads(text: &str) -> Option<(Vec<(bool, String)>, String)> {
    let mut rest = text.strip_prefix('^')?;
    let mut look_aheads = Vec::new();
    loop {
        let must_match = match rest.get(..3) {
            Some("(?!") => false,
            Some("(?=") => true,
            _ => break,
        };
        let (end, _) = group_end(&rest[3..]);
        let end = 3 + end?;
        look_aheads.push((must_match, format!("^(?:{})", &rest[3..end])));
        rest = &rest[end + 1..];
    }
    // The look-aheads would not apply to a second alternative on the outer level.
    let (_, has_alternative) = group_end(rest);
    (!look_aheads.is_empty() && !has_alternative).then(|| (look_aheads, format!("^{rest}")))
}

/// The position of the parenthesis that closes the group around `text`, and whether the group has a
/// `|` that is not inside an inner group.
fn group_end(text: &str) -> (Option<usize>, bool) {
    let mut depth = 0_usize;
    let mut in_class = false;
    let mut has_alternative = false;
    let mut chars = text.char_indices();
    while let Some((offset, char)) = chars.next() {
        match char {
            '\\' => drop(chars.next()),
            ']' => in_class = false,
            _ if in_class => {}
            '[' => in_class = true,
            '(' => depth += 1,
            ')' if depth == 0 => return (Some(offset), has_alternative),
            ')' => depth -= 1,
            '|' => has_alternative |= depth == 0,
            _ => {}
        }
    }
    (None, has_alternative)
}

/// Replaces classes that have another meaning in ECMA-262 by sets of the right characters. In a set, `.` is a plain
/// character and stays. A boundary in a set is still refused.
fn translate_ecma_classes(text: &str) -> String {
    let mut translated = String::with_capacity(text.len());
    let mut rest = text.chars().peekable();
    // How many sets are open. The crate allows sets in sets.
    let mut set_depth = 0_usize;
    let is_dot_all = has_dot_all_flag(text);
    while let Some(char) = rest.next() {
        if char != '\\' {
            match char {
                '.' if set_depth == 0 && !is_dot_all => {
                    translated.push_str(r"[^\n\r\u{2028}\u{2029}]");
                    continue;
                }
                '[' => set_depth += 1,
                ']' => set_depth = set_depth.saturating_sub(1),
                _ => {}
            }
            translated.push(char);
            // A bracket that closes a set cannot be its first character, so it is a plain one there.
            if char == '[' {
                translated.extend(rest.next_if_eq(&'^'));
                translated.extend(rest.next_if_eq(&']'));
            }
            continue;
        }
        match rest.next() {
            Some('d') => translated.push_str("[0-9]"),
            Some('D') => translated.push_str("[^0-9]"),
            Some('w') => translated.push_str("[0-9A-Za-z_]"),
            Some('W') => translated.push_str("[^0-9A-Za-z_]"),
            Some('s') => translated.push_str(r"[\t-\r\p{Zs}\u{2028}\u{2029}\u{FEFF}]"),
            Some('S') => translated.push_str(r"[^\t-\r\p{Zs}\u{2028}\u{2029}\u{FEFF}]"),
            // `\b{start}` is another assertion and no repetition.
            Some(boundary @ ('b' | 'B')) if rest.peek() != Some(&'{') => {
                translated.push_str("(?-u:\\");
                translated.push(boundary);
                translated.push(')');
            }
            other => {
                translated.push('\\');
                translated.extend(other);
            }
        }
    }
    translated
}

/// Whether the pattern sets the flag `s`, as in `(?s)`. `.` then includes line ends. ECMA-262 has no such groups.
fn has_dot_all_flag(text: &str) -> bool {
    text.split("(?").skip(1).any(|group| {
        let flags = group.split([')', ':']).next().unwrap_or_default();
        let are_flags = flags.chars().all(|flag| flag.is_ascii_alphabetic() || flag == '-');
        are_flags
            && flags.split('-').next().is_some_and(|enabled_flags| enabled_flags.contains('s'))
    })
}

/// Extracts the last line, which describes the fault. The lines before it show the pattern with a marker.
fn error_summary(message: &str) -> String {
    let last = message.lines().next_back().unwrap_or("not a regular expression").trim();
    last.strip_prefix("error: ").unwrap_or(last).to_owned()
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    fn matches(pattern: &str, text: &str) -> bool {
        PatternCompiler::new().get_or_compile(pattern).unwrap().is_found_in(text)
    }

    #[test]
    fn digits_words_and_boundaries_are_ascii_and_the_rest_is_unicode() {
        for (pattern, matching_text, other_text) in [
            (r"^\d$", "7", "٧"),
            (r"^\D$", "٧", "7"),
            (r"^\w+$", "a_9", "ä"),
            (r"^\W$", "ä", "a"),
            (r"^[\w.-]+$", "a.b-c", "a b"),
            (r"^[^\d-]$", "x", "-"),
            (r"^[\Wa]$", "a", "b"),
            (r"\bx\b", "äxä", "axa"),
            (r"a\Bb", "ab", "a b"),
            (r"\\d", r"\d", "1"),
            (r"^.$", "ä", "ää"),
            (r"^.$", "\u{85}", "\r"),
            (r"^a.b$", "a\tb", "a\u{2028}b"),
            (r"^[.]$", ".", "x"),
            (r"^[].]x.$", "]xy", "yxy"),
            (r"^[^].]\..$", "a.b", ".xb"),
            (r"^[a[.]]$", ".", "b"),
            (r"(?s)^.$", "\n", "ab"),
            (r"^(?P<s>.)$", "a", "\r"),
            (r"^\s$", "\u{2003}", "x"),
            (r"^[\s-]+\S$", "\u{FEFF}-\tx", "x "),
            (r"^\p{L}$", "я", "1"),
            (r"^\u00e4\/$", "ä/", "a/"),
            (r"^\u{1F980}$", "🦀", "a"),
            (r"(?i)^ä$", "Ä", "a"),
            (r"\b{start}x", " xa", "ax"),
        ] {
            assert!(matches(pattern, matching_text) && !matches(pattern, other_text), "{pattern}");
        }
        for invalid_pattern in [r"[\b]", r"a\", r"\1", "(?=a)", "(?<!a)", "[z-a]", "a**b)", "\\z{"]
        {
            assert!(
                PatternCompiler::new().get_or_compile(invalid_pattern).is_err(),
                "{invalid_pattern}"
            );
        }
    }

    #[test]
    fn look_aheads_at_the_beginning_are_patterns_of_their_own() {
        let decimal = r"^(?!^[-+.]*$)[+-]?0*\d*\.?\d*$";
        let mail =
            r"^(?!\.)(?!.*\.\.)([A-Za-z0-9_'+\-\.]*)[A-Za-z0-9_+-]@([A-Za-z0-9-]+\.)+[a-z]{2,}$";
        for (pattern, matching_text, other_text) in [
            (decimal, "-12.50", "-."),
            (decimal, "0", ""),
            (mail, "ada@example.com", ".ada@example.com"),
            (mail, "a.b@example.com", "a..b@example.com"),
            ("^(?=[)|]x)..$", ")x", "yx"),
        ] {
            assert!(matches(pattern, matching_text) && !matches(pattern, other_text), "{pattern}");
        }
        for invalid_pattern in ["^(?!a)b|c", "^a(?!b)", "(?!a)b", "^(?!a", "^(?!(?!a))b"] {
            assert!(
                PatternCompiler::new().get_or_compile(invalid_pattern).is_err(),
                "{invalid_pattern}"
            );
        }
    }

    #[test]
    fn programs_share_one_budget() {
        let program_bytes_min = SCHEMA_PATTERN_PROGRAM_BYTES_MAX / 512;
        let texts: Vec<String> = (0..20).map(|index| format!("^a{index}$")).collect();
        let mut patterns = PatternCompiler::new();
        assert!(texts[..5].iter().all(|text| patterns.get_or_compile(text).is_ok()));
        assert_eq!(patterns.remaining_bytes, 507 * program_bytes_min, "512 small patterns fit");
        // Compiling all of them takes seconds.
        patterns.remaining_bytes = 5 * program_bytes_min;
        assert!(texts[5..10].iter().all(|text| patterns.get_or_compile(text).is_ok()));
        assert!(texts[10..].iter().all(|text| patterns.get_or_compile(text).is_err()));
        assert!(patterns.get_or_compile(&texts[0]).is_ok(), "what is compiled stays");
        assert!(PatternCompiler::new().get_or_compile(r"^\p{L}{1,255}$").is_ok());
        let mut patterns =
            PatternCompiler { remaining_bytes: 8 * program_bytes_min, ..PatternCompiler::new() };
        assert!(patterns.get_or_compile(r"((\p{L}{99}){99}){99}").is_err());
        assert!(
            patterns.get_or_compile("a").unwrap_err().contains("all patterns"),
            "trying has its price"
        );
    }
}
