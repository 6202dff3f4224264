//! The types of a database, from its catalogue.

use std::collections::HashMap;

use blockdb::{Error, Result};

use super::ValueKind;
use crate::client::Connection;

/// For each type: the base type of a domain, the element type of an array, and the delimiter of
/// arrays of this type. `int2vector` and `point` also have elements, but another text.
const TYPES_SQL: &str = "SELECT oid, typbasetype, \
    CASE WHEN typoutput = 'pg_catalog.array_out'::pg_catalog.regproc THEN typelem ELSE 0 END, \
    typdelim::pg_catalog.int4 FROM pg_catalog.pg_type";
/// The decimals of `money` depend on the locale that other sessions of the database have.
const MONEY_DECIMALS_SQL: &str = "RESET lc_monetary; \
    SELECT pg_catalog.scale(0::pg_catalog.money::numeric); SET lc_monetary = 'C'";
/// Arrays of domains of arrays. Deeper values are text, so that they fit into a document.
const ARRAYS_NESTED_MAX: usize = 4;

/// The types that a database had when they were loaded.
#[derive(Clone, Debug)]
pub struct TypeCatalog {
    definitions: HashMap<u32, TypeDefinition>,
    money_decimals: u8,
}

/// A row of [`TYPES_SQL`]. The number 0 means no type.
#[derive(Clone, Copy, Debug)]
struct TypeDefinition {
    base_oid: u32,
    element_oid: u32,
    delimiter: u8,
}

impl TypeCatalog {
    /// Reads all types of the connection's database.
    pub fn load(connection: &mut Connection) -> Result<TypeCatalog> {
        let mut definitions = HashMap::new();
        connection.query_each(TYPES_SQL, |row| {
            let definition = TypeDefinition {
                base_oid: parse_column(row, 1)?,
                element_oid: parse_column(row, 2)?,
                delimiter: parse_column(row, 3)?,
            };
            definitions.insert(parse_column(row, 0)?, definition);
            Ok(())
        })?;
        let mut money_decimals = 2;
        connection.query_each(MONEY_DECIMALS_SQL, |row| {
            parse_column(row, 0).map(|it| money_decimals = it)
        })?;
        Ok(TypeCatalog { definitions, money_decimals })
    }

    /// The conversion for the type `oid`. `None` if the type was created later, or dropped earlier.
    pub fn value_kind(&self, oid: u32) -> Option<ValueKind> {
        self.resolve(oid, 0)
    }

    fn resolve(&self, mut oid: u32, array_depth: usize) -> Option<ValueKind> {
        let mut definition = self.definitions.get(&oid)?;
        while definition.base_oid != 0 {
            oid = definition.base_oid;
            definition = self.definitions.get(&oid)?;
        }
        // The numbers of built-in types never change. See `pg_type.dat` in PostgreSQL's source.
        Some(match oid {
            16 => ValueKind::Bool,
            17 => ValueKind::Binary,
            20 | 21 | 23 | 26 => ValueKind::Integer,
            114 | 3802 => ValueKind::Json,
            700 | 701 => ValueKind::Float,
            790 => ValueKind::Money { decimals: self.money_decimals },
            1184 => ValueKind::TimestampTz,
            _ if definition.element_oid != 0 && array_depth < ARRAYS_NESTED_MAX => {
                ValueKind::Array {
                    element: Box::new(self.resolve(definition.element_oid, array_depth + 1)?),
                    delimiter: self.definitions.get(&definition.element_oid)?.delimiter,
                }
            }
            _ => ValueKind::Text,
        })
    }
}

fn parse_column<T: std::str::FromStr>(row: &[Option<&[u8]>], column: usize) -> Result<T> {
    let read = || std::str::from_utf8((*row.get(column)?)?).ok()?.parse().ok();
    read().ok_or_else(|| Error::invalid("PostgreSQL's catalogue of types has an unexpected value"))
}
