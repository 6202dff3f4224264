//! Expands the rules of a grammar at random.
//!
//! A rule is a line with its name and a colon, and an indented line for each choice. `{name}` in a choice is replaced by
//! that rule. A list of short choices can follow the colon, with ` | ` between them.

use std::collections::HashMap;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

/// At this level, only the first choice of a rule is taken. So this one must lead to an end.
const DEPTH_MAX: u32 = 6;

pub struct Grammar(HashMap<String, Vec<String>>);

impl Grammar {
    pub fn parse(text: &str) -> Grammar {
        let (mut rules, mut name) = (HashMap::<_, Vec<_>>::new(), "");
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let choices = line.strip_prefix("  ").map(|it| vec![it]).unwrap_or_else(|| {
                let (rule_name, list) = line.split_once(':').unwrap();
                name = rule_name;
                list.split(" | ").map(str::trim).filter(|_| !list.is_empty()).collect()
            });
            rules
                .entry(name.to_owned())
                .or_default()
                .extend(choices.into_iter().map(str::to_owned));
        }
        Grammar(rules)
    }

    pub fn expand(&self, rule: &str, rng: &mut StdRng) -> String {
        self.expand_at_depth(rule, 0, rng)
    }

    fn expand_at_depth(&self, rule: &str, depth: u32, rng: &mut StdRng) -> String {
        let choices = &self.0[rule];
        let is_leaf = choices.iter().all(|choice| self.next_rule(choice).is_none());
        let should_terminate = !is_leaf && depth > 1 && rng.random_range(1..DEPTH_MAX) < depth;
        let mut rest =
            if should_terminate { &choices[0] } else { choices.choose(rng).unwrap() }.as_str();
        let mut text = String::new();
        while let Some((before, name, after)) = self.next_rule(rest) {
            text += before;
            text += &self.expand_at_depth(name, depth + 1, rng);
            rest = after;
        }
        text + rest
    }

    /// The text before the first rule, its name, and the text after it. Other braces belong to JSON and to arrays.
    fn next_rule<'a>(&self, text: &'a str) -> Option<(&'a str, &'a str, &'a str)> {
        text.match_indices('{').find_map(|(offset, _)| {
            let (name, after) = text[offset + 1..].split_once('}')?;
            self.0.contains_key(name).then_some((&text[..offset], name, after))
        })
    }
}
