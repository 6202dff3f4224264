//! The functions and operators of SQL. Each one gives the result of PostgreSQL, and all others are refused. A new one needs
//! queries in `tests/sql/oracle`.
//!
//! An operator is a function whose name is its symbol. The binder chooses among those of one name by the types of the arguments.

mod arguments;
mod arithmetic;
mod arrays;
mod json;
mod patterns;
mod texts;
mod times;
mod to_char;

pub use arguments::Arguments;
pub use texts::quote_ident;

use crate::failure::{Failure, Outcome, state};
use crate::values::{Type, Value};

/// Computes the result for one row.
pub type Body = fn(&Arguments) -> Outcome<Value>;

/// A function for arguments of certain types. It is null if an argument is null.
pub struct Builtin {
    name: &'static str,
    /// [`ANY_ARRAY`] stands for all arrays.
    pub parameters: &'static [Type],
    pub result: Type,
    pub body: Body,
}

pub const ANY_ARRAY: Type = Type::Array(&Type::Unknown);

const fn builtin(
    name: &'static str,
    parameters: &'static [Type],
    result: Type,
    body: Body,
) -> Builtin {
    Builtin { name, parameters, result, body }
}

static ALL: [&[Builtin]; 6] =
    [arithmetic::ALL, arrays::ALL, json::ALL, patterns::ALL, texts::ALL, times::ALL];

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
pub fn find(written: &str, types: &[Type]) -> Outcome<&'static Builtin> {
    let name =
        ALIASES.iter().find(|(alias, _)| *alias == written).map_or(written, |(_, name)| name);
    let is_operator = !written.starts_with(char::is_alphabetic);
    let fits = |found: Type, wanted: Type| match wanted {
        ANY_ARRAY => matches!(found, Type::Array(_)),
        _ => found.widens_to(wanted),
    };
    let rank = |builtin: &&Builtin| {
        // First: an unknown operand has the type of the other one. Then: exact types, preferred types, text for unknown ones.
        let is_symmetric = matches!(builtin.parameters, [a, b] if a == b && types.contains(a));
        let mut rank =
            [usize::from(is_operator && is_symmetric && types.contains(&Type::Unknown)), 0, 0, 0];
        for (found, wanted) in types.iter().zip(builtin.parameters) {
            let is_preferred = matches!(wanted, Type::Float | Type::Moment | Type::Text);
            match (*found, *wanted) {
                (Type::Unknown, _) => {
                    rank[3] += usize::from(is_preferred) + usize::from(*wanted == Type::Text)
                }
                (Type::Smallint, Type::Integer) => rank[1] += 1,
                _ if found == wanted => rank[1] += 1,
                _ => rank[2] += usize::from(is_preferred),
            }
        }
        std::cmp::Reverse(rank)
    };
    let candidates = ALL.iter().copied().flatten().filter(|it| {
        it.name == name
            && it.parameters.len() == types.len()
            && types.iter().zip(it.parameters).all(|(found, wanted)| fits(*found, *wanted))
    });
    candidates.min_by_key(rank).ok_or_else(|| unknown(written, types))
}

/// The error for a function or an operator that does not exist for these types.
pub fn unknown(name: &str, types: &[Type]) -> Failure {
    let types = types.iter().map(Type::to_string).collect::<Vec<_>>().join(", ");
    let kind = if name.starts_with(char::is_alphabetic) { "function" } else { "operator" };
    let message = format!(
        "the {kind} {name} is not supported for ({types}); cast the arguments, or use one that \
         docs/guides/sql.md lists"
    );
    Failure::new(state::UNKNOWN_FUNCTION, message)
}

fn invalid(message: impl Into<String>) -> Failure {
    Failure::new(state::INVALID_PARAMETER, message)
}
