//! Parses `COPY … TO STDOUT` (PostgreSQL manual, "COPY"). sqlparser does not know several spellings that drivers use.

use datafusion::sql::sqlparser::ast::Statement;
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{IsOptional, Parser};
use datafusion::sql::sqlparser::tokenizer::Token;

use crate::failure::{Failure, Outcome, state};
use crate::query::dialect::normalized;
use crate::query::engine::read_only;
use crate::query::tools;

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
pub fn parse(parser: &mut Parser) -> Outcome<(Statement, CopyOptions)> {
    let query = if parser.consume_token(&Token::LParen) {
        let statement = parser.parse_statement()?;
        parser.expect_token(&Token::RParen)?;
        statement
    } else {
        let table = parser.parse_object_name(false)?;
        let columns = parser.parse_parenthesized_column_list(IsOptional::Optional, false)?;
        let columns: Vec<_> = columns.iter().map(ToString::to_string).collect();
        let columns = if columns.is_empty() { "*".to_owned() } else { columns.join(", ") };
        tools::parser(&format!("SELECT {columns} FROM {table}"))?.parse_statement()?
    };
    if parser.parse_keyword(Keyword::FROM) || !matches!(query, Statement::Query(_)) {
        return Err(read_only());
    }
    parser.expect_keyword_is(Keyword::TO)?;
    if !parser.parse_keyword(Keyword::STDOUT) {
        let message = "COPY cannot write a file or run a program; use TO STDOUT, or \\copy in psql";
        return Err(Failure::new(state::READ_ONLY, message));
    }
    let _ = parser.parse_keyword(Keyword::WITH);
    Ok((query, options(parser)?))
}

/// Parses `(FORMAT csv, HEADER true)`, or the older spelling `CSV HEADER`.
fn options(parser: &mut Parser) -> Outcome<CopyOptions> {
    let is_list = parser.consume_token(&Token::LParen);
    let (mut format, mut has_header, mut force_quote) = (CopyFormat::Text, false, None);
    let (mut delimiter, mut null, mut quote, mut escape) = (None, None, None, None);
    let is_end = |parser: &Parser| {
        matches!(
            parser.peek_token().token,
            Token::Comma | Token::RParen | Token::SemiColon | Token::EOF
        )
    };
    while !is_end(parser) {
        let name = word(parser)?.to_lowercase();
        let _ = !is_list && parser.parse_keyword(Keyword::AS);
        match name.as_str() {
            "format" if is_list => format = format_of(&word(parser)?)?,
            "csv" | "binary" if !is_list => format = format_of(&name)?,
            "header" if !is_list || is_end(parser) => has_header = true,
            "header" => {
                has_header = match word(parser)?.to_lowercase().as_str() {
                    "true" | "on" | "1" => true,
                    "false" | "off" | "0" => false,
                    other => {
                        return Err(invalid(format!("HEADER is {other:?}; use true or false")));
                    }
                };
            }
            "delimiter" => delimiter = Some(character(parser, &name)?),
            "quote" => quote = Some(character(parser, &name)?),
            "escape" => escape = Some(character(parser, &name)?),
            "null" => null = Some(word(parser)?),
            "force_quote" if is_list => force_quote = Some(columns(parser)?),
            "force" if !is_list && parser.parse_keyword(Keyword::QUOTE) => {
                force_quote = Some(columns(parser)?);
            }
            "encoding" => {
                let encoding = word(parser)?;
                if !encoding.replace('-', "").eq_ignore_ascii_case("utf8") {
                    return Err(invalid(format!("ENCODING is {encoding:?}; use UTF8")));
                }
            }
            _ => {
                return Err(invalid(format!(
                    "{name:?} is unknown; use FORMAT, HEADER, DELIMITER, NULL, QUOTE, ESCAPE or \
                     FORCE_QUOTE"
                )));
            }
        }
        if is_list && !parser.consume_token(&Token::Comma) {
            break;
        }
    }
    if is_list {
        parser.expect_token(&Token::RParen)?;
    }
    let is_csv = format == CopyFormat::Csv;
    if !is_csv && (quote.is_some() || escape.is_some() || force_quote.is_some()) {
        return Err(invalid("QUOTE, ESCAPE and FORCE_QUOTE need FORMAT csv"));
    }
    if format == CopyFormat::Binary && (has_header || delimiter.is_some() || null.is_some()) {
        return Err(invalid("HEADER, DELIMITER and NULL need FORMAT text or csv"));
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
    check_readable(&options)?;
    Ok(options)
}

/// Refuses options with which the rows could not be read again.
fn check_readable(options: &CopyOptions) -> Outcome<()> {
    let CopyOptions { delimiter, quote, .. } = *options;
    let is_csv = options.format == CopyFormat::Csv;
    let is_reserved = |byte: u8| matches!(byte, b'\n' | b'\r') || (is_csv && byte == quote);
    let is_escape = matches!(delimiter, b'\\' | b'.' | b'a'..=b'z' | b'0'..=b'9');
    if is_reserved(delimiter) || (!is_csv && is_escape) {
        let delimiter = char::from(delimiter);
        return Err(invalid(format!(
            "DELIMITER {delimiter:?} has another meaning; use ',' or '|'"
        )));
    }
    if options.null.bytes().any(|byte| byte == delimiter || is_reserved(byte)) {
        let null = &options.null;
        return Err(invalid(format!("NULL {null:?} contains a delimiter, a quote or a line end")));
    }
    Ok(())
}

fn invalid(detail: impl std::fmt::Display) -> Failure {
    Failure::new(state::INVALID_PARAMETER, format!("invalid option of COPY: {detail}"))
}

fn word(parser: &mut Parser) -> Outcome<String> {
    let token = parser.next_token();
    match token.token {
        Token::Word(word) => Ok(word.value),
        Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => Ok(text),
        Token::Number(text, _) => Ok(text),
        _ => Ok(parser.expected("an option or its value", token)?),
    }
}

fn character(parser: &mut Parser, name: &str) -> Outcome<u8> {
    let text = word(parser)?;
    match text.as_bytes() {
        [byte] => Ok(*byte),
        _ => Err(invalid(format!("{} is {text:?}; use one ASCII character", name.to_uppercase()))),
    }
}

fn format_of(name: &str) -> Outcome<CopyFormat> {
    match name.to_lowercase().as_str() {
        "text" => Ok(CopyFormat::Text),
        "csv" => Ok(CopyFormat::Csv),
        "binary" => Ok(CopyFormat::Binary),
        _ => Err(invalid(format!("FORMAT is {name:?}; use text, csv or binary"))),
    }
}

fn columns(parser: &mut Parser) -> Outcome<Vec<String>> {
    if parser.consume_token(&Token::Mul) {
        return Ok(Vec::new());
    }
    let is_enclosed = parser.consume_token(&Token::LParen);
    let names = parser.parse_comma_separated(Parser::parse_identifier)?;
    if is_enclosed {
        parser.expect_token(&Token::RParen)?;
    }
    Ok(names.iter().map(normalized).collect())
}
