//! The functions and operators of SQL. Each one gives the result of PostgreSQL, and all others are refused. A new one needs
//! queries in `tests/sql/oracle`.
//!
//! An operator is a function whose name is its symbol. The binder chooses among those of one name by the types of the arguments.

mod arguments;
mod arithmetic;
mod arrays;
mod json;
mod pattern_matching;
mod texts;
mod times;
mod to_char;

pub use arguments::BuiltinArgs;
pub use texts::quote_ident;

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::values::{Value, ValueType};

/// Computes the result for one row.
pub type FunctionImpl = fn(&BuiltinArgs) -> SqlResult<Value>;

/// A function for arguments of certain types. It is null if an argument is null.
pub struct Builtin {
    name: &'static str,
    /// [`ANY_ARRAY`] stands for all arrays.
    pub parameters: &'static [ValueType],
    pub result_type: ValueType,
    pub implementation: FunctionImpl,
}

pub const ANY_ARRAY: ValueType = ValueType::Array(&ValueType::Unknown);

const fn builtin(
    name: &'static str,
    parameters: &'static [ValueType],
    result_type: ValueType,
    implementation: FunctionImpl,
) -> Builtin {
    Builtin { name, parameters, result_type, implementation }
}

static FUNCTION_TABLES: [&[Builtin]; 6] = [
    arithmetic::FUNCTIONS,
    arrays::FUNCTIONS,
    json::FUNCTIONS,
    pattern_matching::FUNCTIONS,
    texts::FUNCTIONS,
    times::FUNCTIONS,
];

/// Other names of functions.
const ALIASES: [(&str, &str); 8] = [
    ("ceiling", "ceil"),
    ("char_length", "length"),
    ("character_length", "length"),
    ("log10", "log"),
    ("mod", "%"),
    ("pow", "^"),
    ("power", "^"),
    ("^@", "starts_with"),
];

/// Chooses a function by the rules of the PostgreSQL manual, sections 10.2 and 10.3.
pub fn resolve_function(called_name: &str, types: &[ValueType]) -> SqlResult<&'static Builtin> {
    let name = ALIASES
        .iter()
        .find(|(alias, _)| *alias == called_name)
        .map_or(called_name, |(_, name)| name);
    let is_operator = !called_name.starts_with(char::is_alphabetic);
    let is_accepted = |actual: ValueType, expected: ValueType| match expected {
        ANY_ARRAY => matches!(actual, ValueType::Array(_)),
        _ => actual.casts_implicitly_to(expected),
    };
    let rank = |builtin: &&Builtin| {
        // First: an unknown operand has the type of the other one. Then: exact types, preferred types, text for unknown ones.
        let has_equal_parameter_types =
            matches!(builtin.parameters, [a, b] if a == b && types.contains(a));
        let mut rank = [
            usize::from(
                is_operator && has_equal_parameter_types && types.contains(&ValueType::Unknown),
            ),
            0,
            0,
            0,
        ];
        for (actual, expected) in types.iter().zip(builtin.parameters) {
            let is_preferred =
                matches!(expected, ValueType::Float | ValueType::TimestampTz | ValueType::Text);
            match (*actual, *expected) {
                (ValueType::Unknown, _) => {
                    rank[3] += usize::from(is_preferred) + usize::from(*expected == ValueType::Text)
                }
                (ValueType::Smallint, ValueType::Integer) => rank[1] += 1,
                _ if actual == expected => rank[1] += 1,
                _ => rank[2] += usize::from(is_preferred),
            }
        }
        std::cmp::Reverse(rank)
    };
    let candidates = FUNCTION_TABLES.iter().copied().flatten().filter(|it| {
        it.name == name
            && it.parameters.len() == types.len()
            && types
                .iter()
                .zip(it.parameters)
                .all(|(actual, expected)| is_accepted(*actual, *expected))
    });
    candidates.min_by_key(rank).ok_or_else(|| unknown_function_error(called_name, types))
}

/// The error for a function or an operator that does not exist for these types.
pub fn unknown_function_error(name: &str, types: &[ValueType]) -> SqlError {
    let types = types.iter().map(ValueType::to_string).collect::<Vec<_>>().join(", ");
    let kind = if name.starts_with(char::is_alphabetic) { "function" } else { "operator" };
    let message = format!(
        "the {kind} {name} is not supported for ({types}); cast the arguments, or use one that \
         docs/guides/sql.md lists"
    );
    SqlError::new(sqlstate::UNKNOWN_FUNCTION, message)
}

fn invalid_parameter_error(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::INVALID_PARAMETER, message)
}
