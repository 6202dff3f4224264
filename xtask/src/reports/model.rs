//! Reads the reports (JSON responses that the bindings convert to types) of one language from the OpenAPI
//! document, and applies the exceptions of the table in `table.rs`. Each row of it is a `ReportSpec`.

use anyhow::{Context, bail, ensure};
use serde_json::Value;

use super::table::{ReportRule, ReportSpec};

/// A language with generated report types.
#[derive(Clone, Copy, PartialEq)]
pub enum BindingLanguage {
    Python,
    TypeScript,
    Kotlin,
    Swift,
}

/// One report type.
pub struct ReportType {
    pub name: &'static str,
    pub doc: String,
    /// Whether the language declares a type with this name.
    pub has_named_type: bool,
    /// The fields that hand-written members read.
    pub fields_read_by_handwritten_members: Vec<&'static str>,
    /// The fields in the order of the constructor.
    pub fields: Vec<ReportField>,
}

/// One field of a report.
pub struct ReportField {
    /// The name in JSON.
    pub name: String,
    /// The description. It can be empty.
    pub doc: String,
    pub kind: ReportFieldKind,
    pub is_nullable: bool,
    /// Whether the current engine may leave the field out.
    pub is_optional: bool,
    /// Whether the field is optional, or missing in the responses of servers of the last release.
    pub has_default: bool,
}

/// The type of a field.
pub enum ReportFieldKind {
    Boolean,
    Integer,
    Float,
    Text,
    /// One of these strings.
    StringEnum(Vec<String>),
    Time,
    /// An object with arbitrary content.
    Json,
    List(Box<ReportFieldKind>),
    /// An object with arbitrary names, and values of one type.
    Map(Box<ReportFieldKind>),
    /// The report at this index.
    NestedReport(usize),
    /// A type that the table gives in the syntax of the language.
    VerbatimType(&'static str),
}

/// Returns one report for each row, in the same order.
pub fn read_reports(
    document: &Value,
    rows: &[ReportSpec],
    language: BindingLanguage,
) -> anyhow::Result<Vec<ReportType>> {
    let located = rows.iter().map(|(_, location, _)| {
        locate_schema(document, location).with_context(|| format!("no object schema at {location}"))
    });
    let schemas = Schemas { document, report_schemas: located.collect::<anyhow::Result<_>>()? };
    let reports = rows.iter().zip(&schemas.report_schemas).map(|(&(name, _, rules), schema)| {
        let mut report = schemas.read_report(name, schema)?;
        for rule in rules {
            report.apply(rule, language)?;
        }
        ensure!(!report.doc.is_empty(), "{name} has no description; add a rule `Doc`");
        Ok(report)
    });
    reports.collect()
}

/// Finds the object schema at a location of the table.
fn locate_schema<'d>(document: &'d Value, location: &str) -> Option<&'d Value> {
    let mut segments = location.split('.');
    let first = segments.next()?;
    let mut schema = document["components"]["schemas"].get(first).or_else(|| {
        let paths = document["paths"].as_object()?.values();
        let mut operations = paths.filter_map(Value::as_object).flat_map(|path| path.values());
        let operation = operations.find(|operation| operation["operationId"] == first)?;
        let result = operation.pointer("/responses/200/content/application~1json/schema/$ref")?;
        document.pointer(result.as_str()?.strip_prefix('#')?)
    })?;
    for segment in segments {
        let field = schema["properties"].get(segment)?;
        schema = field.get("items").or(field.get("additionalProperties")).unwrap_or(field);
    }
    schema["properties"].is_object().then_some(schema)
}

/// The document, and the schema of each row.
struct Schemas<'d> {
    document: &'d Value,
    report_schemas: Vec<&'d Value>,
}

impl Schemas<'_> {
    fn read_report(&self, name: &'static str, schema: &Value) -> anyhow::Result<ReportType> {
        let mut fields = Vec::new();
        for (field, property) in schema["properties"].as_object().into_iter().flatten() {
            let is_optional =
                !as_list(&schema["required"]).iter().any(|required| required == field);
            fields.push(ReportField {
                name: field.clone(),
                doc: description(property),
                kind: self.field_kind(property).with_context(|| format!("{name}.{field}"))?,
                is_nullable: is_nullable(property),
                is_optional,
                has_default: is_optional,
            });
        }
        fields.sort_by_key(|field| field.has_default);
        Ok(ReportType {
            name,
            doc: description(schema),
            has_named_type: true,
            fields_read_by_handwritten_members: Vec::new(),
            fields,
        })
    }

    fn field_kind(&self, schema: &Value) -> anyhow::Result<ReportFieldKind> {
        if let Some(pointer) = schema["$ref"].as_str().and_then(|it| it.strip_prefix('#')) {
            return self.field_kind(self.document.pointer(pointer).context("invalid reference")?);
        }
        if let [value, null] = as_list(&schema["anyOf"])
            && null["type"] == "null"
        {
            return self.field_kind(value);
        }
        // Nested schemas have no names, and one Rust type can appear at several locations. So the fields decide.
        if let Some(fields) = schema.get("properties") {
            let index =
                self.report_schemas.iter().position(|report| report["properties"] == *fields);
            return index
                .map(ReportFieldKind::NestedReport)
                .context("the nested type has no row in the table");
        }
        let choices = as_list(&schema["enum"]).iter().filter_map(Value::as_str);
        let choices: Vec<String> = choices.map(str::to_owned).collect();
        let types: Vec<&str> = as_list(&schema["type"])
            .iter()
            .filter_map(Value::as_str)
            .filter(|it| *it != "null")
            .collect();
        Ok(match types[..] {
            _ if !choices.is_empty() => ReportFieldKind::StringEnum(choices),
            ["boolean"] => ReportFieldKind::Boolean,
            ["integer"] => ReportFieldKind::Integer,
            ["number"] => ReportFieldKind::Float,
            ["string"] if schema["format"] == "date-time" => ReportFieldKind::Time,
            ["string"] => ReportFieldKind::Text,
            ["array"] if !is_nullable(&schema["items"]) => {
                ReportFieldKind::List(Box::new(self.field_kind(&schema["items"])?))
            }
            ["object"] => match &schema["additionalProperties"] {
                values @ Value::Object(_) => {
                    ReportFieldKind::Map(Box::new(self.field_kind(values)?))
                }
                _ => ReportFieldKind::Json,
            },
            _ => bail!("unsupported schema {schema}"),
        })
    }
}

impl ReportType {
    fn apply(&mut self, rule: &ReportRule, language: BindingLanguage) -> anyhow::Result<()> {
        match *rule {
            ReportRule::DeclaredOnlyIn(languages) => {
                self.has_named_type = languages.contains(&language)
            }
            ReportRule::NameIn(rule_language, name) if rule_language == language => {
                self.name = name
            }
            ReportRule::Doc(doc) => doc.clone_into(&mut self.doc),
            ReportRule::ReadByHandwritten(field) => self
                .fields_read_by_handwritten_members
                .push(self.field_position(field).map(|_| field)?),
            ReportRule::AddedAfterRelease(field) => {
                let field = self.fields.remove(self.field_position(field)?);
                self.fields.push(ReportField { has_default: true, ..field });
            }
            ReportRule::ContainsTime(field) => self.field_mut(field)?.kind = ReportFieldKind::Time,
            ReportRule::AppendDoc(field, note) => {
                let field = self.field_mut(field)?;
                field.doc = format!("{} {note}", field.doc).trim_start().to_owned();
            }
            ReportRule::TypeIn(field, rule_language, text) if rule_language == language => {
                self.field_mut(field)?.kind = ReportFieldKind::VerbatimType(text);
            }
            ReportRule::NameIn(..) | ReportRule::TypeIn(..) => {}
        }
        Ok(())
    }

    fn field_position(&self, name: &str) -> anyhow::Result<usize> {
        let position = self.fields.iter().position(|field| field.name == name);
        position.with_context(|| format!("{} has no field {name}; correct its rule", self.name))
    }

    fn field_mut(&mut self, name: &str) -> anyhow::Result<&mut ReportField> {
        self.field_position(name).map(|position| &mut self.fields[position])
    }
}

impl ReportField {
    /// Whether the value can be null in a language that fills in defaults. Kinds without an empty value default to null.
    pub fn is_nullable_after_defaults(&self) -> bool {
        use ReportFieldKind::{Boolean, Float, Integer, List, Map};
        let has_empty_value = matches!(self.kind, Boolean | Integer | Float | List(_) | Map(_));
        self.is_nullable || (self.has_default && !has_empty_value)
    }
}

/// Returns the items of an array. JSON Schema also allows a single value instead of a list of types.
fn as_list(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn is_nullable(schema: &Value) -> bool {
    as_list(&schema["type"]).iter().any(|name| name == "null")
        || as_list(&schema["anyOf"]).iter().any(|member| member["type"] == "null")
}

/// Returns the first paragraph of a description. Further paragraphs contain examples in Rust.
fn description(schema: &Value) -> String {
    let text = schema["description"].as_str().unwrap_or_default();
    text.split("\n\n").next().unwrap_or_default().replace('\n', " ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn read_one(rules: &'static [ReportRule], fields: &Value) -> anyhow::Result<ReportType> {
        let schema = json!({ "description": "A.", "properties": fields, "required": ["a", "b"] });
        let document = json!({ "components": { "schemas": { "A": schema } } });
        Ok(read_reports(&document, &[("A", "A", rules)], BindingLanguage::Kotlin)?.remove(0))
    }

    #[test]
    fn an_added_field_gets_a_default_and_follows_the_others() {
        let fields = json!({ "a": { "type": "string" }, "b": { "type": "integer" } });
        let report = read_one(&[ReportRule::AddedAfterRelease("a")], &fields).unwrap();
        let found: Vec<_> = report.fields.iter().map(|it| (&*it.name, it.has_default)).collect();
        assert_eq!(found, [("b", false), ("a", true)]);
    }

    #[test]
    fn a_rule_for_a_missing_field_is_an_error() {
        let error = read_one(&[ReportRule::ContainsTime("c")], &json!({})).err().unwrap();
        assert_eq!(error.to_string(), "A has no field c; correct its rule");
    }

    #[test]
    fn a_nested_type_without_a_row_is_an_error() {
        let error = read_one(&[], &json!({ "a": { "properties": {} } })).err().unwrap();
        assert_eq!(format!("{error:#}"), "A.a: the nested type has no row in the table");
    }
}
