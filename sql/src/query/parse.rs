//! Splits a text into statements, and decides for each one whether it is a query, concerns the session, or is refused.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{
    self, ContextModifier, DiscardObject, Expr, Reset, Set, Statement, TransactionIsolationLevel,
    TransactionMode, Visit, Visitor,
};
use datafusion::sql::sqlparser::dialect::PostgreSqlDialect;
use datafusion::sql::sqlparser::parser::Parser;
use datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer};

use crate::failure::{Failure, Outcome, state};
use crate::limits::WORDS_MAX;
use crate::query::dialect::{self, Query, normalized};
use crate::query::engine::read_only;

/// A statement that is allowed.
#[derive(Clone, Debug)]
pub enum Command {
    Query(Arc<Query>),
    /// Without a value, the setting gets its default.
    Set {
        name: String,
        value: Option<String>,
        is_local: bool,
    },
    ResetAll,
    Show(String),
    Begin,
    Commit,
    Rollback,
    Savepoint(String),
    Release(String),
    RollbackTo(String),
    /// Forgets one prepared statement, or all.
    Deallocate(Option<String>),
    DiscardAll,
}

/// Parses all statements of `text`.
pub fn parse(text: &str) -> Outcome<Vec<Command>> {
    let tokens = Tokenizer::new(&PostgreSqlDialect {}, text).tokenize_with_location();
    let tokens = tokens.map_err(|error| Failure::new(state::SYNTAX, error.to_string()))?;
    let is_word = |token: &Token| {
        !matches!(
            token,
            Token::Whitespace(_)
                | Token::Comma
                | Token::Number(..)
                | Token::SingleQuotedString(_)
                | Token::Placeholder(_)
        )
    };
    let words = tokens.iter().filter(|token| is_word(&token.token)).count();
    if words > WORDS_MAX {
        let message =
            format!("the statement has {words} words and operators, and the limit is {WORDS_MAX}");
        return Err(Failure::new(state::TOO_COMPLEX, message));
    }
    let mut parser = Parser::new(&PostgreSqlDialect {}).with_tokens_with_locations(tokens);
    let statements = parser.parse_statements()?;
    // The parser stops silently at the word END.
    if parser.peek_token().token != Token::EOF {
        let message = format!("syntax error: unexpected {}", parser.peek_token());
        return Err(Failure::new(state::SYNTAX, message));
    }
    let whole = (statements.len() == 1).then_some(text);
    statements.into_iter().map(|statement| command(statement, whole)).collect()
}

/// `text` is that of the statement, if it is known.
fn command(statement: Statement, text: Option<&str>) -> Outcome<Command> {
    Ok(match statement {
        Statement::Query(_) | Statement::Explain { .. } => {
            if statement.visit(&mut OnlyReads).is_break() {
                return Err(read_only());
            }
            Command::Query(Arc::new(dialect::adapt(statement, text)?))
        }
        Statement::Set(set) => set_command(set)?,
        Statement::Reset(reset) => match reset.reset {
            Reset::ALL => Command::ResetAll,
            Reset::ConfigurationParameter(name) => set(&name.to_string(), None, false),
        },
        Statement::ShowVariable { variable } => {
            let words: Vec<_> = variable.iter().map(|word| word.value.to_lowercase()).collect();
            Command::Show(match words.join(" ").as_str() {
                "time zone" => "timezone".to_owned(),
                "transaction isolation level" => "transaction_isolation".to_owned(),
                name => name.to_owned(),
            })
        }
        Statement::StartTransaction { modes, statements, .. } if statements.is_empty() => {
            check_isolation(&modes)?;
            Command::Begin
        }
        Statement::Commit { chain: false, .. } => Command::Commit,
        Statement::Rollback { chain: false, savepoint: None } => Command::Rollback,
        Statement::Rollback { savepoint: Some(name), .. } => Command::RollbackTo(normalized(&name)),
        Statement::Savepoint { name } => Command::Savepoint(normalized(&name)),
        Statement::ReleaseSavepoint { name } => Command::Release(normalized(&name)),
        Statement::Deallocate { name, .. } => {
            Command::Deallocate(Some(normalized(&name)).filter(|name| name != "all"))
        }
        Statement::Discard { object_type: DiscardObject::ALL } => Command::DiscardAll,
        other => return Err(refused(&other)),
    })
}

fn refused(statement: &Statement) -> Failure {
    const WRITES: [&str; 12] = [
        "ALTER", "COMMENT", "COPY", "CREATE", "DELETE", "DROP", "GRANT", "INSERT", "MERGE",
        "REVOKE", "TRUNCATE", "UPDATE",
    ];
    let text = statement.to_string();
    let words: Vec<&str> = text.split_whitespace().take(2).collect();
    match words.first() {
        Some(verb) if WRITES.contains(verb) => read_only(),
        _ => {
            let message = format!("{} is not supported; use SELECT", words.join(" "));
            Failure::new(state::NOT_SUPPORTED, message)
        }
    }
}

/// Breaks at a statement that is not a query, also within `EXPLAIN` or `WITH`.
struct OnlyReads;

impl Visitor for OnlyReads {
    type Break = ();

    fn pre_visit_statement(&mut self, statement: &Statement) -> ControlFlow<()> {
        match statement {
            Statement::Query(_) | Statement::Explain { .. } => ControlFlow::Continue(()),
            _ => ControlFlow::Break(()),
        }
    }

    fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<()> {
        if query.locks.is_empty() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }

    fn pre_visit_select(&mut self, select: &ast::Select) -> ControlFlow<()> {
        if select.into.is_none() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }
}

fn set(name: &str, value: Option<String>, is_local: bool) -> Command {
    Command::Set { name: name.trim_matches('"').to_lowercase(), value, is_local }
}

fn set_command(statement: Set) -> Outcome<Command> {
    let text = |values: &[Expr]| {
        let word = |value: &Expr| match value {
            Expr::Identifier(name) => name.value.clone(),
            Expr::Value(literal) => {
                literal.value.clone().into_string().unwrap_or_else(|| value.to_string())
            }
            other => other.to_string(),
        };
        let text = values.iter().map(word).collect::<Vec<_>>().join(", ");
        let is_word = matches!(values, [Expr::Identifier(_)]);
        Some(text).filter(|text| !(is_word && text.eq_ignore_ascii_case("default")))
    };
    Ok(match statement {
        Set::SingleAssignment { scope, variable, values, .. } => {
            set(&variable.to_string(), text(&values), scope == Some(ContextModifier::Local))
        }
        Set::SetTimeZone { local, value } => set("timezone", text(&[value]), local),
        Set::SetNames { charset_name, .. } => {
            set("client_encoding", Some(charset_name.value), false)
        }
        Set::SetTransaction { modes, snapshot: None, .. } => {
            check_isolation(&modes)?;
            set("transaction_isolation", None, false)
        }
        other => return Err(refused(&Statement::Set(other))),
    })
}

/// Each statement sees the newest state. So only the levels that allow this are accepted.
fn check_isolation(modes: &[TransactionMode]) -> Outcome<()> {
    use TransactionIsolationLevel::{ReadCommitted, ReadUncommitted};
    for mode in modes {
        if let TransactionMode::IsolationLevel(level) = mode
            && !matches!(level, ReadCommitted | ReadUncommitted)
        {
            let message =
                format!("the isolation level {level} is not supported; use READ COMMITTED");
            return Err(Failure::new(state::NOT_SUPPORTED, message));
        }
    }
    Ok(())
}
