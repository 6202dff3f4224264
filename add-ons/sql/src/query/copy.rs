//! Parses `COPY … TO STDOUT` (PostgreSQL manual, "COPY"). sqlparser does not know several spellings that drivers use.

use datafusion::sql::sqlparser::ast::Statement;
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{IsOptional, Parser};
use datafusion::sql::sqlparser::tokenizer::Token;

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::query::dialect::normalize_ident;
use crate::query::engine::read_only_error;
use crate::query::tool_queries;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyFormat {
    Text,
    Csv,
    Binary,
}

/// How the rows are written. The characters are ASCII.
#[derive(Clone, Debug)]
pub struct CopyOptions {
    pub format: CopyFormat,
    pub has_header: bool,
    pub delimiter: u8,
    pub null: String,
    pub quote: u8,
    pub escape: u8,
    /// The columns whose values are always quoted. An empty list means all.
    pub force_quote: Option<Vec<String>>,
}

/// Parses what follows the word `COPY`. Returns the query and the options.
pub fn parse(parser: &mut Parser) -> SqlResult<(Statement, CopyOptions)> {
    let query = if parser.consume_token(&Token::LParen) {
        let statement = parser.parse_statement()?;
        parser.expect_token(&Token::RParen)?;
        statement
    } else {
        let table = parser.parse_object_name(false)?;
        let columns = parser.parse_parenthesized_column_list(IsOptional::Optional, false)?;
        let columns: Vec<_> = columns.iter().map(ToString::to_string).collect();
        let columns = if columns.is_empty() { "*".to_owned() } else { columns.join(", ") };
        tool_queries::parser_for(&format!("SELECT {columns} FROM {table}"))?.parse_statement()?
    };
    if parser.parse_keyword(Keyword::FROM) || !matches!(query, Statement::Query(_)) {
        return Err(read_only_error());
    }
    parser.expect_keyword_is(Keyword::TO)?;
    if !parser.parse_keyword(Keyword::STDOUT) {
        let message = "COPY cannot write a file or run a program; use TO STDOUT, or \\copy in psql";
        return Err(SqlError::new(sqlstate::READ_ONLY, message));
    }
    let _ = parser.parse_keyword(Keyword::WITH);
    Ok((query, parse_options(parser)?))
}

/// Parses `(FORMAT csv, HEADER true)`, or the older spelling `CSV HEADER`.
fn parse_options(parser: &mut Parser) -> SqlResult<CopyOptions> {
    let is_parenthesized = parser.consume_token(&Token::LParen);
    let (mut format, mut has_header, mut force_quote) = (CopyFormat::Text, false, None);
    let (mut delimiter, mut null, mut quote, mut escape) = (None, None, None, None);
    let is_end = |parser: &Parser| {
        matches!(
            parser.peek_token().token,
            Token::Comma | Token::RParen | Token::SemiColon | Token::EOF
        )
    };
    while !is_end(parser) {
        let name = parse_word(parser)?.to_lowercase();
        let _ = !is_parenthesized && parser.parse_keyword(Keyword::AS);
        match name.as_str() {
            "format" if is_parenthesized => format = parse_format(&parse_word(parser)?)?,
            "csv" | "binary" if !is_parenthesized => format = parse_format(&name)?,
            "header" if !is_parenthesized || is_end(parser) => has_header = true,
            "header" => {
                has_header = match parse_word(parser)?.to_lowercase().as_str() {
                    "true" | "on" | "1" => true,
                    "false" | "off" | "0" => false,
                    other => {
                        return Err(invalid_option_error(format!(
                            "HEADER is {other:?}; use true or false"
                        )));
                    }
                };
            }
            "delimiter" => delimiter = Some(parse_ascii_char(parser, &name)?),
            "quote" => quote = Some(parse_ascii_char(parser, &name)?),
            "escape" => escape = Some(parse_ascii_char(parser, &name)?),
            "null" => null = Some(parse_word(parser)?),
            "force_quote" if is_parenthesized => force_quote = Some(parse_column_list(parser)?),
            "force" if !is_parenthesized && parser.parse_keyword(Keyword::QUOTE) => {
                force_quote = Some(parse_column_list(parser)?);
            }
            "encoding" => {
                let encoding = parse_word(parser)?;
                if !encoding.replace('-', "").eq_ignore_ascii_case("utf8") {
                    return Err(invalid_option_error(format!(
                        "ENCODING is {encoding:?}; use UTF8"
                    )));
                }
            }
            _ => {
                return Err(invalid_option_error(format!(
                    "{name:?} is unknown; use FORMAT, HEADER, DELIMITER, NULL, QUOTE, ESCAPE or \
                     FORCE_QUOTE"
                )));
            }
        }
        if is_parenthesized && !parser.consume_token(&Token::Comma) {
            break;
        }
    }
    if is_parenthesized {
        parser.expect_token(&Token::RParen)?;
    }
    let is_csv = format == CopyFormat::Csv;
    if !is_csv && (quote.is_some() || escape.is_some() || force_quote.is_some()) {
        return Err(invalid_option_error("QUOTE, ESCAPE and FORCE_QUOTE need FORMAT csv"));
    }
    if format == CopyFormat::Binary && (has_header || delimiter.is_some() || null.is_some()) {
        return Err(invalid_option_error("HEADER, DELIMITER and NULL need FORMAT text or csv"));
    }
    let quote = quote.unwrap_or(b'"');
    let options = CopyOptions {
        format,
        has_header,
        delimiter: delimiter.unwrap_or(if is_csv { b',' } else { b'\t' }),
        null: null.unwrap_or_else(|| if is_csv { "" } else { "\\N" }.to_owned()),
        quote,
        escape: escape.unwrap_or(quote),
        force_quote,
    };
    check_output_is_unambiguous(&options)?;
    Ok(options)
}

/// Refuses options with which the rows could not be read again.
fn check_output_is_unambiguous(options: &CopyOptions) -> SqlResult<()> {
    let CopyOptions { delimiter, quote, .. } = *options;
    let is_csv = options.format == CopyFormat::Csv;
    let is_reserved = |byte: u8| matches!(byte, b'\n' | b'\r') || (is_csv && byte == quote);
    let is_escape = matches!(delimiter, b'\\' | b'.' | b'a'..=b'z' | b'0'..=b'9');
    if is_reserved(delimiter) || (!is_csv && is_escape) {
        let delimiter = char::from(delimiter);
        return Err(invalid_option_error(format!(
            "DELIMITER {delimiter:?} has another meaning; use ',' or '|'"
        )));
    }
    if options.null.bytes().any(|byte| byte == delimiter || is_reserved(byte)) {
        let null = &options.null;
        return Err(invalid_option_error(format!(
            "NULL {null:?} contains a delimiter, a quote or a line end"
        )));
    }
    Ok(())
}

fn invalid_option_error(detail: impl std::fmt::Display) -> SqlError {
    SqlError::new(sqlstate::INVALID_PARAMETER, format!("invalid option of COPY: {detail}"))
}

fn parse_word(parser: &mut Parser) -> SqlResult<String> {
    let token = parser.next_token();
    match token.token {
        Token::Word(word) => Ok(word.value),
        Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => Ok(text),
        Token::Number(text, _) => Ok(text),
        _ => Ok(parser.expected("an option or its value", token)?),
    }
}

fn parse_ascii_char(parser: &mut Parser, name: &str) -> SqlResult<u8> {
    let text = parse_word(parser)?;
    match text.as_bytes() {
        [byte] => Ok(*byte),
        _ => Err(invalid_option_error(format!(
            "{} is {text:?}; use one ASCII character",
            name.to_uppercase()
        ))),
    }
}

fn parse_format(name: &str) -> SqlResult<CopyFormat> {
    match name.to_lowercase().as_str() {
        "text" => Ok(CopyFormat::Text),
        "csv" => Ok(CopyFormat::Csv),
        "binary" => Ok(CopyFormat::Binary),
        _ => Err(invalid_option_error(format!("FORMAT is {name:?}; use text, csv or binary"))),
    }
}

fn parse_column_list(parser: &mut Parser) -> SqlResult<Vec<String>> {
    if parser.consume_token(&Token::Mul) {
        return Ok(Vec::new());
    }
    let is_enclosed = parser.consume_token(&Token::LParen);
    let names = parser.parse_comma_separated(Parser::parse_identifier)?;
    if is_enclosed {
        parser.expect_token(&Token::RParen)?;
    }
    Ok(names.iter().map(normalize_ident).collect())
}
