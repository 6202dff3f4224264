//! The setting `columns`: the fields that always have columns, and those that never have.

use crate::error::{Error, Result, check_limit};
use crate::limits::NAMED_COLUMNS_MAX;
use crate::query::{FieldPath, Target};

/// Forbids all fields that are not named.
const FORBID_OTHERS: &str = "-*";

/// A parsed setting, such as `action,user,-email`. The default names and forbids nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ColumnPolicy {
    required: Vec<Target>,
    forbidden: Vec<Target>,
    forbids_others: bool,
}

impl ColumnPolicy {
    /// Parses the setting. Returns `invalid_argument` with the invalid part.
    pub fn parse(setting: Option<&str>) -> Result<Self> {
        let mut policy = ColumnPolicy::default();
        let parse = |name: &str| {
            Target::parse(name).map_err(|error| error.note("it was given in the setting columns"))
        };
        for entry in setting.map(FieldPath::split_list).unwrap_or_default() {
            match entry.strip_prefix('-') {
                _ if entry == FORBID_OTHERS => policy.forbids_others = true,
                _ if entry == "*" => {
                    let advice =
                        "name them, or leave the setting empty so that BlockDB chooses the fields";
                    return Err(Error::invalid(format!(
                        "columns cannot be made for all fields; {advice}"
                    )));
                }
                Some(name) => policy.forbidden.push(parse(name)?),
                None => policy.required.push(parse(&entry)?),
            }
        }
        let count = policy.required.len().max(policy.forbidden.len());
        check_limit("the number of fields in the setting columns", count, NAMED_COLUMNS_MAX)?;
        for (index, target) in policy.required.iter().enumerate() {
            let problem = match (target, policy.forbidden_by(target)) {
                (Target::Key, _) => {
                    "cannot have a column, because the tables of keys find it".into()
                }
                _ if policy.required[..index].contains(target) => "is given twice".into(),
                (_, Some(forbidden)) => format!("is named, but forbidden by -{forbidden}"),
                (_, None) => continue,
            };
            return Err(Error::invalid(format!("invalid setting columns: {target} {problem}")));
        }
        Ok(policy)
    }

    /// The fields that always have columns.
    pub fn named_fields(&self) -> &[Target] {
        &self.required
    }

    /// Whether only the named fields have columns.
    pub fn forbids_others(&self) -> bool {
        self.forbids_others
    }

    /// Whether a field may get a column because it is common or used.
    pub fn allows_automatic_column(&self, target: &Target) -> bool {
        !self.forbids_others
            && !self.required.contains(target)
            && self.forbidden_by(target).is_none()
    }

    /// A forbidden field of which the column of `target` could contain a value.
    fn forbidden_by(&self, target: &Target) -> Option<&Target> {
        self.forbidden.iter().find(|forbidden| match (forbidden.field(), target.field()) {
            (Some(a), Some(b)) => a.is_same_or_nested_in(b) || b.is_same_or_nested_in(a),
            _ => *forbidden == target,
        })
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn a_forbidden_field_covers_its_parts_its_parents_and_its_readings() {
        let policy = ColumnPolicy::parse(Some("action, -user.email,-$actor")).unwrap();
        let is_allowed = |name| policy.allows_automatic_column(&Target::parse(name).unwrap());
        for name in ["user", "user.email", "user.email.host", "$number(user.email)", "$actor"] {
            assert!(!is_allowed(name), "{name}");
        }
        assert!(is_allowed("user.id") && is_allowed("$time"));
        let exclusive_policy = ColumnPolicy::parse(Some("action,-*")).unwrap();
        assert_eq!(exclusive_policy.named_fields(), policy.named_fields());
        assert!(!exclusive_policy.allows_automatic_column(&Target::Time));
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
            let error = ColumnPolicy::parse(Some(setting)).unwrap_err();
            assert!(error.detail().contains(fault), "{error}");
        }
    }
}
