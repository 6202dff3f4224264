//! The types of a database, from its catalogue.

use std::collections::HashMap;

use blockdb::{Error, Result};

use super::Kind;
use crate::client::Connection;

/// For each type: the base type of a domain, the element type of an array, and the delimiter of
/// arrays of this type. `int2vector` and `point` also have elements, but another text.
const CATALOGUE: &str = "SELECT oid, typbasetype, \
    CASE WHEN typoutput = 'pg_catalog.array_out'::pg_catalog.regproc THEN typelem ELSE 0 END, \
    typdelim::pg_catalog.int4 FROM pg_catalog.pg_type";
/// The decimals of `money` depend on the locale that other sessions of the database have.
const MONEY_DECIMALS: &str = "RESET lc_monetary; \
    SELECT pg_catalog.scale(0::pg_catalog.money::numeric); SET lc_monetary = 'C'";
/// Arrays of domains of arrays. Deeper values are text, so that they fit into a document.
const ARRAYS_NESTED_MAX: usize = 4;

/// The types that a database had when they were loaded.
#[derive(Clone, Debug)]
pub struct Types {
    definitions: HashMap<u32, Definition>,
    money_decimals: u8,
}

/// A row of [`CATALOGUE`]. The number 0 means no type.
#[derive(Clone, Copy, Debug)]
struct Definition {
    base: u32,
    element: u32,
    delimiter: u8,
}

impl Types {
    /// Reads all types of the connection's database.
    pub fn load(connection: &mut Connection) -> Result<Types> {
        let mut definitions = HashMap::new();
        connection.query_each(CATALOGUE, |row| {
            let definition = Definition {
                base: number(row, 1)?,
                element: number(row, 2)?,
                delimiter: number(row, 3)?,
            };
            definitions.insert(number(row, 0)?, definition);
            Ok(())
        })?;
        let mut money_decimals = 2;
        connection
            .query_each(MONEY_DECIMALS, |row| number(row, 0).map(|it| money_decimals = it))?;
        Ok(Types { definitions, money_decimals })
    }

    /// The conversion for the type `oid`. `None` if the type was created later, or dropped earlier.
    pub fn kind(&self, oid: u32) -> Option<Kind> {
        self.resolve(oid, 0)
    }

    fn resolve(&self, mut oid: u32, arrays: usize) -> Option<Kind> {
        let mut definition = self.definitions.get(&oid)?;
        while definition.base != 0 {
            oid = definition.base;
            definition = self.definitions.get(&oid)?;
        }
        // The numbers of built-in types never change. See `pg_type.dat` in PostgreSQL's source.
        Some(match oid {
            16 => Kind::Bool,
            17 => Kind::Binary,
            20 | 21 | 23 | 26 => Kind::Integer,
            114 | 3802 => Kind::Json,
            700 | 701 => Kind::Float,
            790 => Kind::Money { decimals: self.money_decimals },
            1184 => Kind::Moment,
            _ if definition.element != 0 && arrays < ARRAYS_NESTED_MAX => Kind::Array {
                element: Box::new(self.resolve(definition.element, arrays + 1)?),
                delimiter: self.definitions.get(&definition.element)?.delimiter,
            },
            _ => Kind::Text,
        })
    }
}

fn number<T: std::str::FromStr>(row: &[Option<&[u8]>], column: usize) -> Result<T> {
    let read = || std::str::from_utf8((*row.get(column)?)?).ok()?.parse().ok();
    read().ok_or_else(|| Error::invalid("PostgreSQL's catalogue of types has an unexpected value"))
}
