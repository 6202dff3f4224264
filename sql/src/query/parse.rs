//! Splits a text into statements, and decides for each one whether it is a query, concerns the session, or is refused.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{
    self, CloseCursor, ContextModifier, Declare, DiscardObject, Expr, Reset, Set, Statement,
    TransactionIsolationLevel, TransactionMode, Visit, Visitor,
};
use datafusion::sql::sqlparser::dialect::PostgreSqlDialect;
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::Parser;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan, Tokenizer};

use crate::failure::{Failure, Outcome, state};
use crate::limits::WORDS_MAX;
use crate::query::copy::{self, CopyOptions};
use crate::query::dialect::normalized;
use crate::query::engine::read_only;
use crate::query::request::Request;

/// A statement that is allowed.
#[derive(Clone, Debug)]
pub enum Command {
    Query(Arc<Request>),
    Copy(Arc<Request>, CopyOptions),
    /// Opens a cursor. One that is held outlasts its transaction.
    Declare {
        name: String,
        request: Arc<Request>,
        is_held: bool,
    },
    /// Reads up to `rows` rows of a cursor. `MOVE` skips them.
    Fetch {
        name: String,
        rows: usize,
        is_skipped: bool,
    },
    /// Closes one cursor, or all.
    Close(Option<String>),
    /// Has no effect, because there are no notifications. Pools send it.
    Unlisten,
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

impl Command {
    /// The query that the statement runs.
    pub fn request(&self) -> Option<&Arc<Request>> {
        match self {
            Command::Query(request)
            | Command::Copy(request, _)
            | Command::Declare { request, .. } => Some(request),
            _ => None,
        }
    }
}

/// Splits the signs off an operator, as in `n>-2` and `tags->>-1`. sqlparser reads each as one unknown operator. The rule is
/// in the PostgreSQL manual, section 4.1.3.
fn without_signs(whole: TokenWithSpan) -> Vec<TokenWithSpan> {
    let Token::CustomBinaryOperator(symbol) = &whole.token else { return vec![whole] };
    // Two minus signs begin a comment.
    if symbol.contains("--") || !symbol.chars().all(|it| "+-*/<>=".contains(it)) {
        return vec![whole];
    }
    let (operator, signs) = symbol.split_at(symbol.trim_end_matches(['+', '-']).len());
    let Ok(operator) = Tokenizer::new(&PostgreSqlDialect {}, operator).tokenize() else {
        return vec![whole];
    };
    let signs = signs.chars().map(|sign| if sign == '-' { Token::Minus } else { Token::Plus });
    operator.into_iter().chain(signs).map(|token| TokenWithSpan::new(token, whole.span)).collect()
}

/// Parses all statements of `text`.
pub fn parse(text: &str) -> Outcome<Vec<Command>> {
    let tokens = Tokenizer::new(&PostgreSqlDialect {}, text).tokenize_with_location();
    let tokens = tokens.map_err(|error| Failure::new(state::SYNTAX, error.to_string()))?;
    let tokens: Vec<_> = tokens.into_iter().flat_map(without_signs).collect();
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
    let parts = tokens.split(|token| token.token == Token::SemiColon);
    let parts =
        parts.filter(|part| part.iter().any(|it| !matches!(it.token, Token::Whitespace(_))));
    let whole = (parts.count() == 1).then_some(text);
    let mut parser = Parser::new(&PostgreSqlDialect {}).with_tokens_with_locations(tokens);
    let mut commands = Vec::new();
    loop {
        while parser.consume_token(&Token::SemiColon) {}
        let first = match parser.next_token().token {
            Token::EOF => return Ok(commands),
            token => token.to_string().to_ascii_uppercase(),
        };
        commands.push(match first.as_str() {
            "FETCH" | "MOVE" => fetch(&mut parser, first == "MOVE")?,
            "COPY" => {
                let (query, options) = copy::parse(&mut parser)?;
                Command::Copy(request(query, None)?, options)
            }
            _ => {
                parser.prev_token();
                let statement = parser.parse_statement()?;
                expect_end(&parser)?;
                command(statement, whole)?
            }
        });
        expect_end(&parser)?;
    }
}

fn expect_end(parser: &Parser) -> Outcome<()> {
    match parser.peek_token().token {
        Token::SemiColon | Token::EOF => Ok(()),
        _ => Ok(parser.expected("end of statement", parser.peek_token())?),
    }
}

/// `text` is that of the statement, if it is known.
fn command(statement: Statement, text: Option<&str>) -> Outcome<Command> {
    Ok(match statement {
        Statement::Query(_) | Statement::Explain { .. } => {
            Command::Query(request(statement, text)?)
        }
        Statement::Declare { mut stmts } if stmts.len() == 1 => declare(stmts.remove(0))?,
        Statement::Close { cursor: CloseCursor::All } => Command::Close(None),
        Statement::Close { cursor: CloseCursor::Specific { name } } => {
            Command::Close(Some(normalized(&name)))
        }
        Statement::UNLISTEN { .. } => Command::Unlisten,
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

fn request(statement: Statement, text: Option<&str>) -> Outcome<Arc<Request>> {
    if statement.visit(&mut OnlyReads).is_break() {
        return Err(read_only());
    }
    Ok(Arc::new(Request::new(statement, text)?))
}

fn declare(cursor: Declare) -> Outcome<Command> {
    let is_plain = cursor.binary != Some(true) && cursor.scroll != Some(true);
    let (Some(query), [name], true) = (cursor.for_query, &cursor.names[..], is_plain) else {
        let message = "cursors with BINARY or SCROLL are not supported; leave the word out";
        return Err(Failure::new(state::NOT_SUPPORTED, message));
    };
    let request = request(Statement::Query(query), None)?;
    Ok(Command::Declare { name: normalized(name), request, is_held: cursor.hold == Some(true) })
}

/// Parses what follows `FETCH` or `MOVE`. sqlparser does not know `MOVE`, and requires words that are optional.
fn fetch(parser: &mut Parser, is_skipped: bool) -> Outcome<Command> {
    use Keyword::{ABSOLUTE, ALL, BACKWARD, FIRST, FORWARD, FROM, IN, LAST, NEXT, PRIOR, RELATIVE};
    let jump = parser.parse_one_of_keywords(&[ABSOLUTE, BACKWARD, FIRST, LAST, PRIOR, RELATIVE]);
    let _ = parser.parse_one_of_keywords(&[FORWARD, NEXT]);
    let rows = match parser.peek_token().token {
        _ if parser.parse_keyword(ALL) => usize::MAX,
        Token::Number(..) => usize::try_from(parser.parse_literal_uint()?).unwrap_or(usize::MAX),
        Token::Minus => 0,
        _ => 1,
    };
    // A count of 0 reads the current row again.
    if jump.is_some() || (rows == 0 && !is_skipped) {
        let message = "a cursor only moves forward; use FETCH NEXT, FETCH 100 or FETCH ALL";
        return Err(Failure::new(state::NOT_SUPPORTED, message));
    }
    let _ = parser.parse_one_of_keywords(&[FROM, IN]);
    Ok(Command::Fetch { name: normalized(&parser.parse_identifier()?), rows, is_skipped })
}

fn refused(statement: &Statement) -> Failure {
    const WRITES: [&str; 11] = [
        "ALTER", "COMMENT", "CREATE", "DELETE", "DROP", "GRANT", "INSERT", "MERGE", "REVOKE",
        "TRUNCATE", "UPDATE",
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
        // There are no roles, so a tool can only ask for none.
        Set::SetRole { role_name: None, .. } => set("role", None, false),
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
