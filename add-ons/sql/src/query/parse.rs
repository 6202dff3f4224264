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

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::limits::STATEMENT_TOKENS_MAX;
use crate::query::copy::{self, CopyOptions};
use crate::query::dialect::normalize_ident;
use crate::query::engine::read_only_error;
use crate::query::request::QueryRequest;

/// A statement that is allowed.
#[derive(Clone, Debug)]
pub enum SqlCommand {
    Query(Arc<QueryRequest>),
    Copy(Arc<QueryRequest>, CopyOptions),
    /// Opens a cursor. One that is held outlasts its transaction.
    Declare {
        name: String,
        request: Arc<QueryRequest>,
        is_with_hold: bool,
    },
    /// Reads up to `row_count` rows of a cursor. `MOVE` skips them.
    Fetch {
        name: String,
        row_count: usize,
        is_move: bool,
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

impl SqlCommand {
    /// The query that the statement runs.
    pub fn query_request(&self) -> Option<&Arc<QueryRequest>> {
        match self {
            SqlCommand::Query(request)
            | SqlCommand::Copy(request, _)
            | SqlCommand::Declare { request, .. } => Some(request),
            _ => None,
        }
    }
}

/// Splits the signs off an operator, as in `n>-2` and `tags->>-1`. sqlparser reads each as one unknown operator. The rule is
/// in the PostgreSQL manual, section 4.1.3.
fn split_trailing_signs(original: TokenWithSpan) -> Vec<TokenWithSpan> {
    let Token::CustomBinaryOperator(symbol) = &original.token else { return vec![original] };
    // Two minus signs begin a comment.
    if symbol.contains("--") || !symbol.chars().all(|it| "+-*/<>=".contains(it)) {
        return vec![original];
    }
    let (operator, signs) = symbol.split_at(symbol.trim_end_matches(['+', '-']).len());
    let Ok(operator) = Tokenizer::new(&PostgreSqlDialect {}, operator).tokenize() else {
        return vec![original];
    };
    let signs = signs.chars().map(|sign| if sign == '-' { Token::Minus } else { Token::Plus });
    operator
        .into_iter()
        .chain(signs)
        .map(|token| TokenWithSpan::new(token, original.span))
        .collect()
}

/// Parses all statements of `text`.
pub fn parse(text: &str) -> SqlResult<Vec<SqlCommand>> {
    let tokens = Tokenizer::new(&PostgreSqlDialect {}, text).tokenize_with_location();
    let tokens = tokens.map_err(|error| SqlError::new(sqlstate::SYNTAX, error.to_string()))?;
    let tokens: Vec<_> = tokens.into_iter().flat_map(split_trailing_signs).collect();
    let counts_toward_limit = |token: &Token| {
        !matches!(
            token,
            Token::Whitespace(_)
                | Token::Comma
                | Token::Number(..)
                | Token::SingleQuotedString(_)
                | Token::Placeholder(_)
        )
    };
    let token_count = tokens.iter().filter(|token| counts_toward_limit(&token.token)).count();
    if token_count > STATEMENT_TOKENS_MAX {
        let message = format!(
            "the statement has {token_count} words and operators, and the limit is {STATEMENT_TOKENS_MAX}"
        );
        return Err(SqlError::new(sqlstate::TOO_COMPLEX, message));
    }
    let parts = tokens.split(|token| token.token == Token::SemiColon);
    let parts =
        parts.filter(|part| part.iter().any(|it| !matches!(it.token, Token::Whitespace(_))));
    let single_statement_text = (parts.count() == 1).then_some(text);
    let mut parser = Parser::new(&PostgreSqlDialect {}).with_tokens_with_locations(tokens);
    let mut commands = Vec::new();
    loop {
        while parser.consume_token(&Token::SemiColon) {}
        let first_keyword = match parser.next_token().token {
            Token::EOF => return Ok(commands),
            token => token.to_string().to_ascii_uppercase(),
        };
        commands.push(match first_keyword.as_str() {
            "FETCH" | "MOVE" => parse_fetch(&mut parser, first_keyword == "MOVE")?,
            "COPY" => {
                let (query, options) = copy::parse(&mut parser)?;
                SqlCommand::Copy(read_only_request(query, None)?, options)
            }
            _ => {
                parser.prev_token();
                let statement = parser.parse_statement()?;
                expect_end(&parser)?;
                command_from_statement(statement, single_statement_text)?
            }
        });
        expect_end(&parser)?;
    }
}

fn expect_end(parser: &Parser) -> SqlResult<()> {
    match parser.peek_token().token {
        Token::SemiColon | Token::EOF => Ok(()),
        _ => Ok(parser.expected("end of statement", parser.peek_token())?),
    }
}

/// `text` is that of the statement, if it is known.
fn command_from_statement(statement: Statement, text: Option<&str>) -> SqlResult<SqlCommand> {
    Ok(match statement {
        Statement::Query(_) | Statement::Explain { .. } => {
            SqlCommand::Query(read_only_request(statement, text)?)
        }
        Statement::Declare { mut stmts } if stmts.len() == 1 => declare_command(stmts.remove(0))?,
        Statement::Close { cursor: CloseCursor::All } => SqlCommand::Close(None),
        Statement::Close { cursor: CloseCursor::Specific { name } } => {
            SqlCommand::Close(Some(normalize_ident(&name)))
        }
        Statement::UNLISTEN { .. } => SqlCommand::Unlisten,
        Statement::Set(set) => set_command(set)?,
        Statement::Reset(reset) => match reset.reset {
            Reset::ALL => SqlCommand::ResetAll,
            Reset::ConfigurationParameter(name) => setting_command(&name.to_string(), None, false),
        },
        Statement::ShowVariable { variable } => {
            let words: Vec<_> = variable.iter().map(|word| word.value.to_lowercase()).collect();
            SqlCommand::Show(match words.join(" ").as_str() {
                "time zone" => "timezone".to_owned(),
                "transaction isolation level" => "transaction_isolation".to_owned(),
                name => name.to_owned(),
            })
        }
        Statement::StartTransaction { modes, statements, .. } if statements.is_empty() => {
            check_isolation(&modes)?;
            SqlCommand::Begin
        }
        Statement::Commit { chain: false, .. } => SqlCommand::Commit,
        Statement::Rollback { chain: false, savepoint: None } => SqlCommand::Rollback,
        Statement::Rollback { savepoint: Some(name), .. } => {
            SqlCommand::RollbackTo(normalize_ident(&name))
        }
        Statement::Savepoint { name } => SqlCommand::Savepoint(normalize_ident(&name)),
        Statement::ReleaseSavepoint { name } => SqlCommand::Release(normalize_ident(&name)),
        Statement::Deallocate { name, .. } => {
            SqlCommand::Deallocate(Some(normalize_ident(&name)).filter(|name| name != "all"))
        }
        Statement::Discard { object_type: DiscardObject::ALL } => SqlCommand::DiscardAll,
        other => return Err(unsupported_statement_error(&other)),
    })
}

fn read_only_request(statement: Statement, text: Option<&str>) -> SqlResult<Arc<QueryRequest>> {
    if statement.visit(&mut ReadOnlyChecker).is_break() {
        return Err(read_only_error());
    }
    Ok(Arc::new(QueryRequest::new(statement, text)?))
}

fn declare_command(cursor: Declare) -> SqlResult<SqlCommand> {
    let is_supported = cursor.binary != Some(true) && cursor.scroll != Some(true);
    let (Some(query), [name], true) = (cursor.for_query, &cursor.names[..], is_supported) else {
        let message = "cursors with BINARY or SCROLL are not supported; leave the word out";
        return Err(SqlError::new(sqlstate::NOT_SUPPORTED, message));
    };
    let request = read_only_request(Statement::Query(query), None)?;
    Ok(SqlCommand::Declare {
        name: normalize_ident(name),
        request,
        is_with_hold: cursor.hold == Some(true),
    })
}

/// Parses what follows `FETCH` or `MOVE`. sqlparser does not know `MOVE`, and requires words that are optional.
fn parse_fetch(parser: &mut Parser, is_move: bool) -> SqlResult<SqlCommand> {
    use Keyword::{ABSOLUTE, ALL, BACKWARD, FIRST, FORWARD, FROM, IN, LAST, NEXT, PRIOR, RELATIVE};
    let scroll_keyword =
        parser.parse_one_of_keywords(&[ABSOLUTE, BACKWARD, FIRST, LAST, PRIOR, RELATIVE]);
    let _ = parser.parse_one_of_keywords(&[FORWARD, NEXT]);
    let rows = match parser.peek_token().token {
        _ if parser.parse_keyword(ALL) => usize::MAX,
        Token::Number(..) => usize::try_from(parser.parse_literal_uint()?).unwrap_or(usize::MAX),
        Token::Minus => 0,
        _ => 1,
    };
    // A count of 0 reads the current row again.
    if scroll_keyword.is_some() || (rows == 0 && !is_move) {
        let message = "a cursor only moves forward; use FETCH NEXT, FETCH 100 or FETCH ALL";
        return Err(SqlError::new(sqlstate::NOT_SUPPORTED, message));
    }
    let _ = parser.parse_one_of_keywords(&[FROM, IN]);
    Ok(SqlCommand::Fetch {
        name: normalize_ident(&parser.parse_identifier()?),
        row_count: rows,
        is_move,
    })
}

fn unsupported_statement_error(statement: &Statement) -> SqlError {
    const WRITE_VERBS: [&str; 11] = [
        "ALTER", "COMMENT", "CREATE", "DELETE", "DROP", "GRANT", "INSERT", "MERGE", "REVOKE",
        "TRUNCATE", "UPDATE",
    ];
    let text = statement.to_string();
    let words: Vec<&str> = text.split_whitespace().take(2).collect();
    match words.first() {
        Some(verb) if WRITE_VERBS.contains(verb) => read_only_error(),
        _ => {
            let message = format!("{} is not supported; use SELECT", words.join(" "));
            SqlError::new(sqlstate::NOT_SUPPORTED, message)
        }
    }
}

/// Breaks at a statement that is not a query, also within `EXPLAIN` or `WITH`.
struct ReadOnlyChecker;

impl Visitor for ReadOnlyChecker {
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

fn setting_command(name: &str, value: Option<String>, is_local: bool) -> SqlCommand {
    SqlCommand::Set { name: name.trim_matches('"').to_lowercase(), value, is_local }
}

fn set_command(statement: Set) -> SqlResult<SqlCommand> {
    let setting_value = |values: &[Expr]| {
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
        Set::SingleAssignment { scope, variable, values, .. } => setting_command(
            &variable.to_string(),
            setting_value(&values),
            scope == Some(ContextModifier::Local),
        ),
        Set::SetTimeZone { local, value } => {
            setting_command("timezone", setting_value(&[value]), local)
        }
        Set::SetNames { charset_name, .. } => {
            setting_command("client_encoding", Some(charset_name.value), false)
        }
        // There are no roles, so a tool can only ask for none.
        Set::SetRole { role_name: None, .. } => setting_command("role", None, false),
        Set::SetTransaction { modes, snapshot: None, .. } => {
            check_isolation(&modes)?;
            setting_command("transaction_isolation", None, false)
        }
        other => return Err(unsupported_statement_error(&Statement::Set(other))),
    })
}

/// Each statement sees the newest state. So only the levels that allow this are accepted.
fn check_isolation(modes: &[TransactionMode]) -> SqlResult<()> {
    use TransactionIsolationLevel::{ReadCommitted, ReadUncommitted};
    for mode in modes {
        if let TransactionMode::IsolationLevel(level) = mode
            && !matches!(level, ReadCommitted | ReadUncommitted)
        {
            let message =
                format!("the isolation level {level} is not supported; use READ COMMITTED");
            return Err(SqlError::new(sqlstate::NOT_SUPPORTED, message));
        }
    }
    Ok(())
}
