//! Routes of operations that are described in `blockdb::api::operation`. Path, parameters, body and response follow
//! from this description.

use std::sync::Arc;

use axum::http::{Method, StatusCode};
use axum::response::IntoResponse;
use blockdb::api::operation::{ALL, Control, Facts, Generic, Offer};
use blockdb::{BackupReport, Document, Error, Object, Result, Value};
use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::Value as Json;

use crate::app::App;
use crate::http::answer::{JSON, created, json as json_text};
use crate::http::call::Call;
use crate::http::openapi::path_params;
use crate::http::portable::allows;
use crate::http::route::{Answer, Body, Param, Place, Reply, Route};
use crate::http::schema;
use crate::requests::problem::Problem;

/// The routes of all operations that `others` do not serve.
pub fn routes(others: &[Route]) -> Vec<Route> {
    let is_served = |method: &str, path: &str| {
        others.iter().any(|route| route.method == method && *route.path == *path)
    };
    let offered = ALL.iter().filter_map(|offer| {
        let generic = offer.generic?;
        let http = offer.facts.http?;
        let (method, path) = http.split_once(' ')?;
        let path = format!("/v1{path}");
        (!is_served(method, &path)).then(|| route(offer, generic, method, path))
    });
    offered.collect()
}

/// The schemas to which the schemas of the operations refer.
pub fn components() -> Json {
    let (mut asked, mut answered) = generators();
    for generic in ALL.iter().filter_map(|offer| offer.generic) {
        (generic.arguments)(&mut asked);
        (generic.answer)(&mut answered);
    }
    answered.subschema_for::<BackupReport>();
    let both = asked.take_definitions(true).into_iter().chain(answered.take_definitions(true));
    Json::Object(both.map(|(name, schema)| (name, schema::plain(schema))).collect())
}

/// The generators of schemas for requests and for responses. In a response, a field with a default is always present.
fn generators() -> (SchemaGenerator, SchemaGenerator) {
    let settings = || {
        SchemaSettings::draft2020_12()
            .with(|settings| settings.definitions_path = "/components/schemas".into())
    };
    let asked = settings().for_deserialize().into_generator();
    (asked, settings().for_serialize().into_generator())
}

/// The arguments of an operation, and where its route takes them from.
#[derive(Clone, Debug)]
struct Arguments {
    facts: Facts,
    /// The arguments in the path, with their schemas.
    in_path: Vec<(String, Json)>,
    /// The arguments in the query.
    in_query: Vec<(String, Json)>,
    /// Whether the body contains arguments.
    has_body: bool,
    /// Whether one of them must be given.
    needs_body: bool,
}

fn route(offer: &'static Offer, generic: Generic, method: &str, path: String) -> Route {
    let facts = offer.facts;
    // Divide the arguments of the operation into path parameters and others.
    let (mut asked, mut answered) = generators();
    let mut schema = schema::plain((generic.arguments)(&mut asked).to_value());
    let fields = schema["properties"].take();
    let is_required = |name: &str| {
        schema["required"].as_array().is_some_and(|names| names.iter().any(|one| one == name))
    };
    let fields = match fields {
        Json::Object(fields) => fields.into_iter().collect(),
        _ => Vec::new(),
    };
    let (in_path, others): (Vec<_>, Vec<_>) =
        fields.into_iter().partition(|(name, _)| path_params(&path).any(|param| param == name));
    // The other arguments form the body, or the query if the method has no body.
    let has_body = !matches!(method, "GET" | "DELETE") && !others.is_empty();
    let needs_body = has_body && others.iter().any(|(name, _)| is_required(name));
    let body = has_body.then(|| {
        let whole =
            facts.route.body.and_then(|whole| others.iter().find(|(name, _)| name == whole));
        let schema = match whole {
            Some((_, schema)) => schema.clone(),
            None => {
                let named = |(name, schema): &(String, Json)| match is_required(name) {
                    true => (name.clone(), schema.clone()),
                    false => (format!("{name}?"), schema.clone()),
                };
                schema::closed(Json::Object(others.iter().map(named).collect()))
            }
        };
        Body { optional: !needs_body, media: vec![(JSON, schema)] }
    });
    let in_query = if has_body { Vec::new() } else { others };
    let params = in_query.iter().map(|(name, schema)| {
        let mut schema = schema.clone();
        let about = schema.as_object_mut().and_then(|schema| schema.remove("description"));
        let about = about.as_ref().and_then(Json::as_str).unwrap_or_default().to_owned();
        let required = is_required(name);
        Param {
            place: Place::Query,
            name: name.clone().into(),
            schema,
            required,
            is_deprecated: false,
            about: about.into(),
        }
    });
    // Derive the status and the body of the response from the type of the result.
    let answer = schema::plain((generic.answer)(&mut answered).to_value());
    let has_answer = answer["type"] != "null";
    let (status, about) = match facts.route.creates {
        _ if !has_answer => (204, "It is done."),
        Some(_) => (201, "The created object."),
        None => (200, "The result."),
    };
    let media = if has_answer { vec![(JSON, answer)] } else { Vec::new() };
    // Assemble the route with its handler.
    let name = facts.route.id.map_or_else(|| camel(facts.name), str::to_owned);
    let arguments =
        Arc::new(Arguments { facts, in_path, in_query: in_query.clone(), has_body, needs_body });
    let method = Method::from_bytes(method.as_bytes()).unwrap_or_default();
    let act = move |call: Call| perform(offer, arguments.clone(), status, call);
    let mut route = Route::of(method, path.into(), name.into(), facts.about.into(), act);
    route.params = params.collect();
    route.body = body;
    route.replies = vec![Reply { status, about: about.into(), media }];
    let route = if facts.writes { route.writes() } else { route };
    let route = if facts.can_repeat { route.repeatable() } else { route };
    route.fails(facts.route.errors)
}

/// The name of an operation in the spelling of generated clients.
fn camel(name: &str) -> String {
    let mut words = name.split('_');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |name, word| {
        let (head, tail) = word.split_at(1);
        name + &head.to_uppercase() + tail
    })
}

impl Arguments {
    /// The arguments in the body.
    async fn in_body(&self, call: &mut Call) -> Result<Object, Problem> {
        if !self.has_body {
            return Ok(Object::new());
        }
        let text = call.text().await?;
        let length = text.len();
        if text.is_empty() && !self.needs_body {
            return Ok(Object::new());
        }
        let read = move || Document::from_json(&text)?.try_to_object();
        let body = call.convert(length, read).await?;
        Ok(match self.facts.route.body {
            Some(name) => Object::from_iter([(name, body)]),
            None => body,
        })
    }

    /// Adds the arguments in path and query to those in the body.
    fn read(&self, call: &Call, mut arguments: Object) -> Result<Document> {
        for (name, schema) in &self.in_path {
            if arguments.insert(name, typed(name, schema, call.path(name))?).is_some() {
                return Err(Error::invalid(format!("{name} belongs into the path, not the body")));
            }
        }
        for (name, schema) in &self.in_query {
            if let Some(text) = call.query(name) {
                arguments.insert(name, typed(name, schema, text)?);
            }
        }
        Document::from_value(&arguments)
    }
}

/// The path of the resource that an operation with these arguments creates.
fn place_of(template: &str, arguments: &Document) -> Result<String> {
    let mut path = format!("/v1{template}");
    for name in path_params(template) {
        let value = arguments.text(name)?.unwrap_or_default();
        path = path.replace(&format!("{{{name}}}"), value);
    }
    Ok(path)
}

/// Converts an argument from text to the type in its schema.
fn typed(name: &str, schema: &Json, text: String) -> Result<Value> {
    if allows(schema, "integer") {
        return crate::http::call::number(name, &text)?.try_into();
    }
    match (allows(schema, "boolean"), &*text) {
        (true, "true") => Ok(Value::Bool(true)),
        (true, "false") => Ok(Value::Bool(false)),
        (true, _) => Err(Error::invalid(format!("{name} must be true or false: {text:?}"))),
        (false, _) => Ok(Value::String(text)),
    }
}

async fn perform(
    offer: &'static Offer,
    arguments: Arc<Arguments>,
    status: u16,
    mut call: Call,
) -> Answer {
    let facts = offer.facts;
    let body = arguments.in_body(&mut call).await?;
    let given = arguments.read(&call, body)?;
    let place = facts.route.creates.map(|path| place_of(path, &given)).transpose()?;
    let execute = move |app: &App| app.perform(offer, &given, &Control::default());
    let answer = match facts.is_urgent {
        true => call.app.administer(execute).await?,
        false => call.run(execute).await?,
    };
    Ok(match place {
        _ if status == 204 => StatusCode::NO_CONTENT.into_response(),
        Some(place) => created(&place, json_text(answer)),
        None => json_text(answer),
    })
}
