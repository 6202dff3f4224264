//! What to follow, and the names that result from it.

use std::collections::BTreeSet;

use blockdb::hosting::text::hex;
use blockdb::{Error, Result};
use ring::digest::{SHA256, digest};

use crate::client::Address;
use crate::exclusion::{Exclusion, matches};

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
    pub fn slot(&self) -> String {
        self.name.clone().unwrap_or_else(|| {
            let name = format!("blockdb_{}", self.address.database()).to_ascii_lowercase();
            name.chars().map(|c| if is_in_slot(c) { c } else { '_' }).take(NAME_BYTES_MAX).collect()
        })
    }

    /// The collection that holds the position, the followed tables and events such as gaps.
    pub fn journal(&self) -> String {
        format!("{}postgres.{}", self.prefix, self.slot())
    }

    /// Checks the names without a connection. Errors: `invalid_argument`.
    pub fn validate(&self) -> Result<()> {
        self.validate_names()?;
        if self.tables.is_empty() {
            return Err(Error::invalid("no table is named; name at least one"));
        }
        self.listing().map(drop)
    }

    pub(crate) fn validate_names(&self) -> Result<()> {
        let slot = self.slot();
        if slot.is_empty() || slot.len() > NAME_BYTES_MAX || !slot.chars().all(is_in_slot) {
            return Err(Error::invalid(format!(
                "invalid name {slot:?}; use 1 to {NAME_BYTES_MAX} of the characters a-z 0-9 _"
            )));
        }
        blockdb::hosting::collections::validate_name(&self.journal())
    }

    pub(crate) fn listing(&self) -> Result<Listing> {
        let mut listing = Listing::default();
        for text in &self.tables {
            match TableName::parse(text)? {
                name if is_pattern(text) => listing.schemas.push(name.schema),
                name if listing.names.contains(&name) => {}
                name => listing.names.push(name),
            }
        }
        for text in &self.exclude {
            let mut words = identifiers(text).unwrap_or_default();
            let has_schema = words.len() > 2;
            let (Some(column), Some(mut table)) = (words.pop(), TableName::of(words)) else {
                return Err(Error::invalid(format!(
                    "invalid excluded column {text:?}; write it as table.column"
                )));
            };
            let is_wide = table.table.contains('*');
            if is_wide && !has_schema {
                "*".clone_into(&mut table.schema);
            }
            let exclusion = Exclusion { table, column: (!is_pattern(text)).then_some(column) };
            let table = &exclusion.table;
            let is_named = listing.names.iter().any(|name| exclusion.concerns(name));
            if !is_named && !listing.schemas.iter().any(|schema| matches(&table.schema, schema)) {
                return Err(Error::invalid(format!(
                    "the excluded column {text} belongs to {table}, which is not followed; correct the name"
                )));
            }
            if is_named && !is_wide && exclusion.column.is_none() {
                return Err(Error::invalid(format!(
                    "the table {table} is both named and excluded; remove one of them"
                )));
            }
            listing.exclusions.insert(exclusion);
        }
        Ok(listing)
    }
}

/// The tables and the exclusions of [`Settings`].
#[derive(Default)]
pub(crate) struct Listing {
    pub names: Vec<TableName>,
    pub schemas: Vec<String>,
    pub exclusions: BTreeSet<Exclusion>,
}

impl Listing {
    pub fn has(&self, name: &TableName) -> bool {
        self.names.contains(name) || self.schemas.contains(&name.schema)
    }

    /// The tables and schemas as [`Settings::tables`] names them.
    pub fn tables(&self) -> BTreeSet<String> {
        let patterns = self.schemas.iter().map(|schema| format!("{}.*", shown(schema)));
        self.names.iter().map(ToString::to_string).chain(patterns).collect()
    }
}

/// Whether the last word of a dotted name is `*` without quotes.
fn is_pattern(text: &str) -> bool {
    text.trim() == "*" || text.trim().ends_with(".*")
}

/// Cuts a list of tables or columns at the commas that are outside of double quotes.
pub fn split_names(list: &str) -> Vec<String> {
    let mut is_quoted = false;
    let separates = |c: char| {
        is_quoted ^= c == '"';
        c == ',' && !is_quoted
    };
    list.split(separates).map(str::to_owned).collect()
}

fn is_in_slot(c: char) -> bool {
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
        identifiers(text).and_then(TableName::of).ok_or_else(|| {
            Error::invalid(format!("invalid table {text:?}; write it as table or schema.table"))
        })
    }

    fn of(mut words: Vec<String>) -> Option<Self> {
        let table = words.pop()?;
        let schema = words.pop().unwrap_or_else(|| "public".to_owned());
        words.is_empty().then_some(TableName { schema, table })
    }

    /// The name in a statement.
    pub fn sql(&self) -> String {
        use crate::client::identifier;
        format!("{}.{}", identifier(&self.schema), identifier(&self.table))
    }

    /// The name of its collection. Characters that a collection's name cannot have become `_`. Names in other scripts
    /// would then differ only in their lengths, so they end with a hash. A name that cannot begin as it does gets a word before it.
    pub fn collection(&self, prefix: &str) -> String {
        let name = match self.schema.as_str() {
            "public" => self.table.clone(),
            schema => format!("{schema}.{}", self.table),
        };
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        let plain: String = name.chars().map(|c| if is_allowed(c) { c } else { '_' }).collect();
        if name.is_ascii() {
            let name = format!("{prefix}{plain}");
            return match self.schema.as_str() {
                _ if blockdb::hosting::collections::validate_name(&name).is_ok() => name,
                "public" => format!("{prefix}public.{plain}"),
                _ => format!("{prefix}schema.{plain}"),
            };
        }
        let rest = plain.trim_matches(|c: char| !c.is_ascii_alphanumeric());
        let hash = hex(&digest(&SHA256, name.as_bytes()).as_ref()[..4]);
        format!("{prefix}{}-{hash}", if rest.is_empty() { "table" } else { rest })
    }
}

/// Shows the name as a user writes it in `--tables`.
impl std::fmt::Display for TableName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.schema != "public" {
            write!(f, "{}.", shown(&self.schema))?;
        }
        f.write_str(&shown(&self.table))
    }
}

/// An identifier, in quotes only if it needs them.
pub(crate) fn shown(name: &str) -> String {
    if name.chars().all(is_in_slot) { name.to_owned() } else { crate::client::identifier(name) }
}

/// Splits a dotted name by the rules of SQL: letters outside of double quotes become lower case.
fn identifiers(text: &str) -> Option<Vec<String>> {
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
        let found = names.map(|name| TableName::parse(name).unwrap().collection(""));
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
