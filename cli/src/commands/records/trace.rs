//! `trace`: prints the spans and log records of one OpenTelemetry trace as a tree.

use blockdb::{Code, Collection, Db, Error, Object, Result, Timestamp, Value};
use blockdb_otlp::trace::{self, TRACE_ID_FIELD, TRACE_INDEX_NAME, TraceNode};
use clap::Args;

use crate::args::{Cli, option_parser, shell_quote};
use crate::exit::CommandResult;
use crate::output::{Output, escape_control_chars, print_note};

/// Deeper spans are not indented further, so that the size of the output grows only with their number.
const INDENT_LEVELS_MAX: usize = 32;
/// Longer names and messages are cut.
const TEXT_CHARS_MAX: usize = 200;
/// A collection with fewer records is read in a moment without an index.
const UNINDEXED_RECORDS_MAX: u64 = 10_000;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb trace 4bf92f3577b34da6a3ce929d0e0e4736
  blockdb trace 4bf92f3577b34da6a3ce929d0e0e4736 --output json

A server stores the logs and spans that OpenTelemetry exporters send to it. This command shows each
span with its spans and log records below it. With --output json, it prints the whole records in the
same order. It searches logs, spans, and all other collections that have an index on trace_id.")]
pub struct TraceCommand {
    /// Id of the trace, or a traceparent header
    #[arg(value_name = "TRACE_ID", value_parser = option_parser(trace::parse_trace_id))]
    id: String,
    /// Search only this collection; can be repeated
    #[arg(long, value_name = "NAME")]
    collection: Vec<String>,
}

impl TraceCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let collections = self.collections_to_search(&cli.open_for_reading()?, cli, output)?;
        let nodes = trace::read_trace(&collections, &self.id)?;
        let names: Vec<&str> = collections.iter().map(Collection::name).collect();
        if nodes.is_empty() {
            let location = match names.is_empty() {
                true => "because no collection has logs or spans".to_owned(),
                false => format!("in {}", names.join(", ")),
            };
            let detail = format!(
                "there is no trace {} {location}; --collection names another collection",
                self.id
            );
            return Err(Error::new(Code::NotFound, detail).into());
        }
        if output.is_json() {
            return output.write_records(nodes.into_iter().map(|node| Ok(node.record))).map(drop);
        }
        let trace_start_ns = nodes.iter().filter_map(|node| node.time_ns).min();
        let span_count = nodes.iter().filter(|node| node.is_span).count();
        let start_text =
            trace_start_ns.map(|ns| format!(" at {}", Timestamp::from_micros(ns / 1000)));
        let counts =
            [pluralize(span_count, "span"), pluralize(nodes.len() - span_count, "log record")];
        output.write_line(&format!(
            "trace {}{}: {} in {}",
            self.id,
            start_text.unwrap_or_default(),
            counts.join(" and "),
            names.join(", ")
        ))?;
        output.write_line(&format!("{:>10}  {:>10}", "start", "duration"))?;
        for node in &nodes {
            output.write_line(&escape_control_chars(&format_node(
                node,
                trace_start_ns.unwrap_or_default(),
            )?))?;
        }
        Ok(())
    }

    /// The collections to search. Prints a note for each large one without an index.
    fn collections_to_search(
        &self,
        db: &Db,
        cli: &Cli,
        output: &Output,
    ) -> Result<Vec<Collection>> {
        let mut infos = match self.collection.is_empty() {
            true => db.collections("")?.into_iter().filter(trace::has_traces).collect(),
            false => self
                .collection
                .iter()
                .map(|name| db.collection(name).describe())
                .collect::<Result<Vec<_>>>()?,
        };
        if self.collection.is_empty() {
            infos.retain(|info| match db.collection(&info.name).count() {
                Err(error) if error.code() == Code::PermissionDenied => {
                    let name = shell_quote(&info.name);
                    print_note(
                        output.format(),
                        &format!("{name} is left out, because you may not read it"),
                    );
                    false
                }
                // The search reports any other error.
                _ => true,
            });
        }
        infos.sort_by(|a, b| a.name.cmp(&b.name));
        infos.dedup_by(|a, b| a.name == b.name);
        for info in infos
            .iter()
            .filter(|it| it.records > UNINDEXED_RECORDS_MAX && !trace::has_trace_id_index(it))
        {
            let name = shell_quote(&info.name);
            // The beginning of an advised command: `blockdb`, with `--db` if this command has it.
            let program = &cli.program;
            let command = format!(
                "{program} index create {name} {TRACE_INDEX_NAME} {TRACE_ID_FIELD} --sparse"
            );
            print_note(
                output.format(),
                &format!("all records of {name} are read; `{command}` avoids this"),
            );
        }
        Ok(infos.iter().map(|info| db.collection(&info.name)).collect())
    }
}

/// The line of a span or a log record. Its start is relative to `trace_start_ns`.
fn format_node(node: &TraceNode, trace_start_ns: i64) -> Result<String> {
    let fields = node.record.document.try_to_object()?;
    let mut words = Vec::new();
    if node.is_span {
        words.push(truncated_field(&fields, "name")?.unwrap_or_else(|| "(no name)".to_owned()));
        words.extend(
            truncated_field(&fields, "service.name")?.map(|service| format!("[{service}]")),
        );
        if fields.get("status").and_then(Value::as_str) == Some("error") {
            words.push("ERROR".to_owned());
            words.extend(truncated_field(&fields, "status_message")?);
        }
    } else {
        words.push("-".to_owned());
        for name in ["severity", "event_name", "body"] {
            words.extend(truncated_field(&fields, name)?);
        }
        if words.len() == 1 {
            words.push(format!("{} {}", node.record.collection, node.record.key));
        }
    }
    if node.lacks_parent {
        words.push("(the span above it is missing)".to_owned());
    }
    let start = node
        .time_ns
        .map(|ns| format_duration(ns.saturating_sub(trace_start_ns)))
        .unwrap_or_default();
    let elapsed = fields.get("duration_ns").and_then(Value::as_i64).filter(|_| node.is_span);
    let elapsed = elapsed.map(format_duration).unwrap_or_default();
    let indent = "  ".repeat(node.depth.min(INDENT_LEVELS_MAX));
    Ok(format!("{start:>10}  {elapsed:>10}  {indent}{}", words.join(" ")))
}

/// The beginning of a field as text.
fn truncated_field(fields: &Object, name: &str) -> Result<Option<String>> {
    let mut text = match fields.get(name) {
        None | Some(Value::Null) => return Ok(None),
        Some(Value::String(text)) => text.clone(),
        Some(other) => {
            let json = serde_json::to_string(other);
            json.map_err(|error| Error::new(Code::Internal, error.to_string()))?
        }
    };
    if let Some((end, _)) = text.char_indices().nth(TEXT_CHARS_MAX) {
        text.replace_range(end.., "…");
    }
    Ok(Some(text))
}

fn format_duration(ns: i64) -> String {
    match ns < 1_000_000_000 {
        true => format!("{:.3} ms", ns as f64 / 1e6),
        false => format!("{:.3} s", ns as f64 / 1e9),
    }
}

fn pluralize(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
