//! Columns and tables that are never stored. An exclusion is a pattern, so it also holds for those that a later migration adds.

use serde::{Deserialize, Serialize};

use crate::settings::{TableName, display_identifier};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Exclusion {
    /// Patterns for the schema and the table.
    pub table: TableName,
    /// The pattern for the columns. `None` leaves the whole table out.
    pub column: Option<String>,
}

impl Exclusion {
    pub fn matches_table(&self, name: &TableName) -> bool {
        matches_pattern(&self.table.schema, &name.schema)
            && matches_pattern(&self.table.table, &name.table)
    }

    pub fn excludes_whole_table(&self, name: &TableName) -> bool {
        self.column.is_none() && self.matches_table(name)
    }
}

impl std::fmt::Display for Exclusion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let format_part = |text: &str| {
            if text.contains('*') { text.to_owned() } else { display_identifier(text) }
        };
        if !["public", "*"].contains(&self.table.schema.as_str()) {
            write!(f, "{}.", format_part(&self.table.schema))?;
        }
        write!(
            f,
            "{}.{}",
            format_part(&self.table.table),
            format_part(self.column.as_deref().unwrap_or("*"))
        )
    }
}

/// Whether `name` matches a pattern in which `*` stands for any text. Case is ignored, so that missing quotes do not store a secret.
pub(crate) fn matches_pattern(pattern: &str, name: &str) -> bool {
    let pattern = pattern.to_lowercase();
    let name = name.to_lowercase();
    let mut parts = pattern.split('*');
    let Some(rest) = name.strip_prefix(parts.next().unwrap_or_default()) else { return false };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    parts
        .try_fold(rest, |rest, part| Some(rest.split_once(part)?.1))
        .is_some_and(|rest| rest.ends_with(last))
}

#[cfg(test)]
mod tests {
    use super::matches_pattern;

    #[test]
    fn a_star_stands_for_any_text_and_case_is_ignored() {
        for pattern in ["otpsecret", "*", "*secret*", "otp*", "o*s*t", "otp*secret"] {
            assert!(matches_pattern(pattern, "otpSecret"), "{pattern}");
        }
        for pattern in ["otp", "secret*", "*otp", "otps*secret", "*s*s*"] {
            assert!(!matches_pattern(pattern, "otpSecret"), "{pattern}");
        }
    }
}
