//! What to follow, and the names that result from it.

use std::collections::BTreeSet;

use blockdb::unstable::text::hex;
use blockdb::{Error, Result};
use ring::digest::{SHA256, digest};

use crate::client::Address;
use crate::exclusion_patterns::{Exclusion, matches_pattern};

/// PostgreSQL's limit for the names of slots and publications.
const NAME_BYTES_MAX: usize = 63;

/// The source and the tables that [`follow`](crate::follow) reads.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The PostgreSQL database.
    pub address: Address,
    /// Tables as in SQL: `orders`, `sales.orders` or `"Orders"`. Without a schema, `public` is meant. `sales.*` means
    /// the present and future tables of a schema.
    pub tables: Vec<String>,
    /// Columns that are never stored, as `table.column`. `table.*` leaves a table of a schema out. They stay excluded in later runs.
    /// They need not exist yet, and `*` in a name stands for any text.
    pub exclude: Vec<String>,
    /// Name of the replication slot and of the publication. The default is `blockdb_` and the name of the database.
    pub name: Option<String>,
    /// Text before the name of each collection, such as `shop.`.
    pub prefix: String,
    /// Record a gap if there is one, and read the tables again, once.
    pub resync: bool,
}

impl Settings {
    /// Settings for `tables`, with the defaults.
    pub fn new(address: Address, tables: Vec<String>) -> Self {
        let prefix = String::new();
        Settings { address, tables, exclude: Vec::new(), name: None, prefix, resync: false }
    }

    /// The name of the slot and of the publication.
    pub fn slot_name(&self) -> String {
        self.name.clone().unwrap_or_else(|| {
            let name = format!("blockdb_{}", self.address.database()).to_ascii_lowercase();
            name.chars()
                .map(|c| if is_slot_name_char(c) { c } else { '_' })
                .take(NAME_BYTES_MAX)
                .collect()
        })
    }

    /// The collection that holds the position, the followed tables and events such as gaps.
    pub fn journal_name(&self) -> String {
        format!("{}postgres.{}", self.prefix, self.slot_name())
    }

    /// Checks the names without a connection. Errors: `invalid_argument`.
    pub fn validate(&self) -> Result<()> {
        self.validate_names()?;
        if self.tables.is_empty() {
            return Err(Error::invalid("no table is named; name at least one"));
        }
        self.parse_table_list().map(drop)
    }

    pub(crate) fn validate_names(&self) -> Result<()> {
        let slot = self.slot_name();
        if slot.is_empty() || slot.len() > NAME_BYTES_MAX || !slot.chars().all(is_slot_name_char) {
            return Err(Error::invalid(format!(
                "invalid name {slot:?}; use 1 to {NAME_BYTES_MAX} of the characters a-z 0-9 _"
            )));
        }
        blockdb::unstable::collections::validate_collection_name(&self.journal_name())
    }

    pub(crate) fn parse_table_list(&self) -> Result<TableList> {
        let mut table_list = TableList::default();
        for text in &self.tables {
            match TableName::parse(text)? {
                name if ends_with_wildcard(text) => table_list.schemas.push(name.schema),
                name if table_list.names.contains(&name) => {}
                name => table_list.names.push(name),
            }
        }
        for text in &self.exclude {
            let mut identifiers = split_identifiers(text).unwrap_or_default();
            let has_schema = identifiers.len() > 2;
            let (Some(column), Some(mut table)) =
                (identifiers.pop(), TableName::from_identifiers(identifiers))
            else {
                return Err(Error::invalid(format!(
                    "invalid excluded column {text:?}; write it as table.column"
                )));
            };
            let has_table_wildcard = table.table.contains('*');
            if has_table_wildcard && !has_schema {
                "*".clone_into(&mut table.schema);
            }
            let exclusion =
                Exclusion { table, column: (!ends_with_wildcard(text)).then_some(column) };
            let table = &exclusion.table;
            let is_named = table_list.names.iter().any(|name| exclusion.matches_table(name));
            if !is_named
                && !table_list.schemas.iter().any(|schema| matches_pattern(&table.schema, schema))
            {
                return Err(Error::invalid(format!(
                    "the excluded column {text} belongs to {table}, which is not followed; correct the name"
                )));
            }
            if is_named && !has_table_wildcard && exclusion.column.is_none() {
                return Err(Error::invalid(format!(
                    "the table {table} is both named and excluded; remove one of them"
                )));
            }
            table_list.exclusions.insert(exclusion);
        }
        Ok(table_list)
    }
}

/// The tables and the exclusions of [`Settings`].
#[derive(Default)]
pub(crate) struct TableList {
    pub names: Vec<TableName>,
    pub schemas: Vec<String>,
    pub exclusions: BTreeSet<Exclusion>,
}

impl TableList {
    pub fn contains(&self, name: &TableName) -> bool {
        self.names.contains(name) || self.schemas.contains(&name.schema)
    }

    /// The tables and schemas as [`Settings::tables`] names them.
    pub fn listed_names(&self) -> BTreeSet<String> {
        let patterns =
            self.schemas.iter().map(|schema| format!("{}.*", display_identifier(schema)));
        self.names.iter().map(ToString::to_string).chain(patterns).collect()
    }
}

/// Whether the last word of a dotted name is `*` without quotes.
fn ends_with_wildcard(text: &str) -> bool {
    text.trim() == "*" || text.trim().ends_with(".*")
}

/// Cuts a list of tables or columns at the commas that are outside of double quotes.
pub fn split_names(list: &str) -> Vec<String> {
    let mut is_quoted = false;
    let is_separator = |c: char| {
        is_quoted ^= c == '"';
        c == ',' && !is_quoted
    };
    list.split(is_separator).map(str::to_owned).collect()
}

fn is_slot_name_char(c: char) -> bool {
    c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_'
}

/// A table with its schema, as the catalog spells them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub(crate) struct TableName {
    pub schema: String,
    pub table: String,
}

impl TableName {
    pub fn parse(text: &str) -> Result<Self> {
        split_identifiers(text).and_then(TableName::from_identifiers).ok_or_else(|| {
            Error::invalid(format!("invalid table {text:?}; write it as table or schema.table"))
        })
    }

    fn from_identifiers(mut words: Vec<String>) -> Option<Self> {
        let table = words.pop()?;
        let schema = words.pop().unwrap_or_else(|| "public".to_owned());
        words.is_empty().then_some(TableName { schema, table })
    }

    /// The name in a statement.
    pub fn to_sql(&self) -> String {
        use crate::client::quote_identifier;
        format!("{}.{}", quote_identifier(&self.schema), quote_identifier(&self.table))
    }

    /// The name of its collection. Characters that a collection's name cannot have become `_`. Names in other scripts
    /// would then differ only in their lengths, so they end with a hash. A name that cannot begin as it does gets a word before it.
    pub fn collection_name(&self, prefix: &str) -> String {
        let name = match self.schema.as_str() {
            "public" => self.table.clone(),
            schema => format!("{schema}.{}", self.table),
        };
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        let sanitized: String = name.chars().map(|c| if is_allowed(c) { c } else { '_' }).collect();
        if name.is_ascii() {
            let name = format!("{prefix}{sanitized}");
            return match self.schema.as_str() {
                _ if blockdb::unstable::collections::validate_collection_name(&name).is_ok() => {
                    name
                }
                "public" => format!("{prefix}public.{sanitized}"),
                _ => format!("{prefix}schema.{sanitized}"),
            };
        }
        let trimmed = sanitized.trim_matches(|c: char| !c.is_ascii_alphanumeric());
        let hash = hex(&digest(&SHA256, name.as_bytes()).as_ref()[..4]);
        format!("{prefix}{}-{hash}", if trimmed.is_empty() { "table" } else { trimmed })
    }
}

/// Shows the name as a user writes it in `--tables`.
impl std::fmt::Display for TableName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.schema != "public" {
            write!(f, "{}.", display_identifier(&self.schema))?;
        }
        f.write_str(&display_identifier(&self.table))
    }
}

/// An identifier, in quotes only if it needs them.
pub(crate) fn display_identifier(name: &str) -> String {
    if name.chars().all(is_slot_name_char) {
        name.to_owned()
    } else {
        crate::client::quote_identifier(name)
    }
}

/// Splits a dotted name by the rules of SQL: letters outside of double quotes become lower case.
fn split_identifiers(text: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut is_quoted = false;
    let mut chars = text.trim().chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '"' if is_quoted && chars.next_if_eq(&'"').is_some() => word.push('"'),
            '"' => is_quoted = !is_quoted,
            '.' if !is_quoted => words.push(std::mem::take(&mut word)),
            c if is_quoted => word.push(c),
            c => word.push(c.to_ascii_lowercase()),
        }
    }
    words.push(word);
    (!is_quoted && words.iter().all(|word| !word.is_empty())).then_some(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_with_names_in_other_scripts_get_collections_of_their_own() {
        let names = ["заказы", "товары", "\"Größe\"", "sales.\"a b\""];
        let found = names.map(|name| TableName::parse(name).unwrap().collection_name(""));
        assert_eq!(found, ["table-c359203e", "table-f099f471", "Gr__e-aedc3f80", "sales.a_b"]);
    }

    #[test]
    fn a_comma_in_quotes_belongs_to_the_name() {
        let names = split_names(r#"a, s."b,""c,",d"#);
        let tables: Vec<_> =
            names.iter().map(|name| TableName::parse(name).unwrap().table).collect();
        assert_eq!(tables, ["a", r#"b,"c,"#, "d"]);
    }
}
