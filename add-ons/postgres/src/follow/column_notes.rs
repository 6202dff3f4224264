//! The notes for the operator about columns that are not stored, and about those that perhaps should not be.

use crate::history::followed_table::FollowedTable;
use crate::history::row_layout::reserved_name_problem;
use crate::settings::display_identifier;
use crate::source::table::Table;

/// Endings of the names of columns that usually hold credentials, in lower case and without underscores.
const SECRET_NAME_ENDINGS: [&str; 13] = [
    "password",
    "passwordhash",
    "passworddigest",
    "passwd",
    "secret",
    "token",
    "tokenhash",
    "tokendigest",
    "apikey",
    "secretkey",
    "privatekey",
    "sessionkey",
    "sessiondata",
];

/// A note if some of the stored `new_columns` of `table` look like secrets.
pub(super) fn secret_columns_note(table: &Table, new_columns: &[&str]) -> Option<String> {
    let name = &table.name;
    let is_table_of_secrets =
        ["token", "session"].iter().any(|it| name.table.to_lowercase().contains(it));
    let looks_secret = |column: &&&str| {
        let column = column.to_lowercase().replace('_', "");
        SECRET_NAME_ENDINGS.iter().any(|ending| column.ends_with(ending))
            || is_table_of_secrets && ["key", "sessionid"].contains(&column.as_str())
    };
    let secrets = Vec::from_iter(new_columns.iter().filter(looks_secret));
    let columns =
        Vec::from_iter(secrets.iter().map(|it| format!("{name}.{}", display_identifier(it))));
    // A column of the key cannot be excluded.
    let exclusion = match secrets.iter().any(|column| table.key.iter().any(|it| it == **column)) {
        true => format!("{name}.*"),
        false => columns.join(","),
    };
    (!columns.is_empty()).then(|| {
        format!(
            "these columns look like secrets, and are stored: {}. To keep later values out, add --exclude '{exclusion}'; \
             stored values stay until you erase them",
            columns.join(", ")
        )
    })
}

/// A note if `table` replaces another table, and can have the values of an excluded column under a new name.
pub(super) fn lost_exclusion_note(
    earlier: &FollowedTable,
    followed: &FollowedTable,
    table: &Table,
) -> Option<String> {
    let old = Some(&earlier.table).filter(|it| it.oid != table.oid)?;
    let lacks = |table: &Table, name: &str| table.columns.iter().all(|it| it.name != name);
    let lost_column =
        old.columns.iter().find(|it| earlier.is_excluded(it) && lacks(table, &it.name))?;
    let new = followed.stored_columns(table).filter(|it| lacks(old, &it.name));
    let new = Vec::from_iter(new.map(|it| display_identifier(&it.name).to_string())).join(", ");
    (!new.is_empty()).then(|| {
        format!(
            "the new table {} lacks the excluded column {}, and its new columns are stored: {new}. If one of them has the \
             excluded values, exclude it, and erase the revisions that have it",
            table.name,
            display_identifier(&lost_column.name)
        )
    })
}

/// Notes about the columns that are not stored.
pub(super) fn omitted_column_notes(
    followed: &FollowedTable,
    table: &Table,
) -> impl Iterator<Item = String> {
    table.columns.iter().filter_map(|column| {
        let reason = match column.is_in_stream {
            _ if followed.is_excluded(column) => "it is excluded",
            false => "PostgreSQL does not send this generated column",
            true => {
                return reserved_name_problem(&table.name, &column.name)
                    .map(|it| format!("not stored: {it}"));
            }
        };
        Some(format!(
            "the column {}.{} is not stored, because {reason}",
            table.name,
            display_identifier(&column.name)
        ))
    })
}
