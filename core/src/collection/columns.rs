//! The setting `columns`: the fields that always have columns, and those that never have.

use crate::error::{Error, Result, check_limit};
use crate::limits::NAMED_COLUMNS_MAX;
use crate::query::{FieldPath, Target};

/// Forbids all fields that are not named.
const NO_OTHERS: &str = "-*";

/// A parsed setting, such as `action,user,-email`. The default names and forbids nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ColumnChoice {
    named: Vec<Target>,
    forbidden: Vec<Target>,
    forbids_others: bool,
}

impl ColumnChoice {
    /// Parses the setting. Returns `invalid_argument` with the invalid part.
    pub fn parse(setting: Option<&str>) -> Result<Self> {
        let mut choice = ColumnChoice::default();
        let parse = |name: &str| {
            Target::parse(name).map_err(|error| error.note("it was given in the setting columns"))
        };
        for word in setting.map(FieldPath::split_list).unwrap_or_default() {
            match word.strip_prefix('-') {
                _ if word == NO_OTHERS => choice.forbids_others = true,
                _ if word == "*" => {
                    let advice = "name them, or leave the setting empty so that fields get columns when they are used";
                    return Err(Error::invalid(format!(
                        "columns cannot be made for all fields; {advice}"
                    )));
                }
                Some(name) => choice.forbidden.push(parse(name)?),
                None => choice.named.push(parse(&word)?),
            }
        }
        let count = choice.named.len().max(choice.forbidden.len());
        check_limit("the number of fields in the setting columns", count, NAMED_COLUMNS_MAX)?;
        for (at, target) in choice.named.iter().enumerate() {
            let fault = match (target, choice.forbidding(target)) {
                (Target::Key, _) => {
                    "cannot have a column, because the tables of keys find it".into()
                }
                _ if choice.named[..at].contains(target) => "is given twice".into(),
                (_, Some(forbidden)) => format!("is named, but forbidden by -{forbidden}"),
                (_, None) => continue,
            };
            return Err(Error::invalid(format!("invalid setting columns: {target} {fault}")));
        }
        Ok(choice)
    }

    /// The fields that always have columns.
    pub fn named(&self) -> &[Target] {
        &self.named
    }

    /// Whether a field may get a column because it is used.
    pub fn leaves_open(&self, target: &Target) -> bool {
        !self.forbids_others && !self.named.contains(target) && self.forbidding(target).is_none()
    }

    /// A forbidden field of which the column of `target` could contain a value.
    fn forbidding(&self, target: &Target) -> Option<&Target> {
        self.forbidden.iter().find(|forbidden| match (forbidden.field(), target.field()) {
            (Some(a), Some(b)) => a.is_or_passes(b) || b.is_or_passes(a),
            _ => *forbidden == target,
        })
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use super::*;

    #[test]
    fn a_forbidden_field_covers_its_parts_its_parents_and_its_readings() {
        let choice = ColumnChoice::parse(Some("action, -user.email,-$actor")).unwrap();
        let is_open = |name| choice.leaves_open(&Target::parse(name).unwrap());
        for name in ["user", "user.email", "user.email.host", "$number(user.email)", "$actor"] {
            assert!(!is_open(name), "{name}");
        }
        assert!(is_open("user.id") && is_open("$time"));
        let only = ColumnChoice::parse(Some("action,-*")).unwrap();
        assert_eq!(only.named(), choice.named());
        assert!(!only.leaves_open(&Target::Time));
    }

    #[test]
    fn an_invalid_setting_names_its_fault() {
        for (setting, fault) in [
            ("a,a", "a is given twice"),
            ("a.b,-a", "a.b is named, but forbidden by -a"),
            ("$key", "$key cannot have a column"),
            ("a,,b", "invalid field path"),
            ("*", "all fields"),
        ] {
            let error = ColumnChoice::parse(Some(setting)).unwrap_err();
            assert!(error.detail().contains(fault), "{error}");
        }
    }
}
