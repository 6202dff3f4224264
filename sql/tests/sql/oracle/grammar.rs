//! Expands the rules of a grammar at random.
//!
//! A rule is a line with its name and a colon, and an indented line for each choice. `{name}` in a choice is replaced by
//! that rule. A list of short choices can follow the colon, with ` | ` between them.

use std::collections::HashMap;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

/// At this level, only the first choice of a rule is taken. So this one must lead to an end.
const LEVELS_MAX: u32 = 6;

pub struct Grammar(HashMap<String, Vec<String>>);

impl Grammar {
    pub fn parse(text: &str) -> Grammar {
        let (mut rules, mut name) = (HashMap::<_, Vec<_>>::new(), "");
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let choices = line.strip_prefix("  ").map(|it| vec![it]).unwrap_or_else(|| {
                let (own, list) = line.split_once(':').unwrap();
                name = own;
                list.split(" | ").map(str::trim).filter(|_| !list.is_empty()).collect()
            });
            rules
                .entry(name.to_owned())
                .or_default()
                .extend(choices.into_iter().map(str::to_owned));
        }
        Grammar(rules)
    }

    pub fn expand(&self, rule: &str, random: &mut StdRng) -> String {
        self.expand_at(rule, 0, random)
    }

    fn expand_at(&self, rule: &str, level: u32, random: &mut StdRng) -> String {
        let choices = &self.0[rule];
        let is_leaf = choices.iter().all(|choice| self.next_rule(choice).is_none());
        let ends = !is_leaf && level > 1 && random.random_range(1..LEVELS_MAX) < level;
        let mut rest = if ends { &choices[0] } else { choices.choose(random).unwrap() }.as_str();
        let mut text = String::new();
        while let Some((before, name, after)) = self.next_rule(rest) {
            text += before;
            text += &self.expand_at(name, level + 1, random);
            rest = after;
        }
        text + rest
    }

    /// The text before the first rule, its name, and the text after it. Other braces belong to JSON and to arrays.
    fn next_rule<'a>(&self, text: &'a str) -> Option<(&'a str, &'a str, &'a str)> {
        text.match_indices('{').find_map(|(place, _)| {
            let (name, after) = text[place + 1..].split_once('}')?;
            self.0.contains_key(name).then_some((&text[..place], name, after))
        })
    }
}
