//! Names that users rely on: the Rust API, commands with their options, HTTP routes, gRPC messages, Python and Node
//! names. `promises.txt` lists those of commits `afe84c7`, `1852cce0` and `02196c40`, and the Rust names of `3aac20f7`.
//! The test fails if one of them disappears.
//!
//! The names are found in the text of the sources, so the test needs no build of the product. To add the names of a
//! release, run the test with `BLOCKDB_PROMISES_OF=FOLDER`, where the folder has the sources of the release. Then
//! remove the added names that are internal, such as types that the npm package does not export.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

fn project_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// All files below `folder` with this ending.
fn files_with_extension(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => found.extend(files_with_extension(&path, extension)),
            false if path.extension().is_some_and(|it| it == extension) => found.push(path),
            false => {}
        }
    }
    found
}

/// The name at the beginning of a text.
fn leading_identifier(text: &str) -> &str {
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len());
    &text[..end]
}

/// The names that a Rust file exports with `pub use`.
fn exported_names(text: &str) -> BTreeSet<String> {
    let uses = text.split("\npub use ").skip(1).map(|rest| rest.split(';').next().unwrap());
    let names = uses.flat_map(|list| list.split(['{', '}', ',']).map(str::trim));
    let names = names.filter(|name| !name.is_empty() && !name.ends_with("::"));
    names.map(|name| name.rsplit("::").next().unwrap().to_owned()).collect()
}

/// Types and functions of the Rust crate, with their methods, fields and variants.
fn collect_rust_names(root: &Path, found: &mut BTreeSet<String>) {
    let source = root.join("core/src");
    let verifier = root.join("libs/verifier/src");
    let mut public_names = exported_names(&read(&source.join("lib.rs")));
    for module in ["document", "proof"] {
        public_names.extend(exported_names(&read(&verifier.join(module).join("mod.rs"))));
    }
    found.extend(public_names.iter().map(|name| format!("rust {name}")));
    let aliases: Vec<(&str, &str)> =
        public_names.iter().filter_map(|it| it.split_once(" as ")).collect();
    found.extend(aliases.iter().map(|(_, alias)| format!("rust {alias}")));
    for file in
        files_with_extension(&source, "rs").into_iter().chain(files_with_extension(&verifier, "rs"))
    {
        let is_in_async_api =
            file.starts_with(source.join("api/aio")) || file.ends_with("api/aio/mod.rs");
        let prefix = if is_in_async_api { "aio::" } else { "" };
        let mut owner = None;
        let mut is_hidden = false;
        for line in read(&file).lines() {
            let is_item = !line.starts_with([' ', '}', '/', '#']);
            if is_item && !line.is_empty() {
                let mut kinds = ["pub struct ", "pub enum ", "impl "].into_iter();
                let declaration_rest = kinds.find_map(|kind| line.strip_prefix(kind));
                let declaration_rest =
                    declaration_rest.filter(|_| !line.contains(" for ") && line.ends_with('{'));
                owner = declaration_rest
                    .map(leading_identifier)
                    .filter(|name| public_names.contains(*name))
                    .map(str::to_owned);
            }
            let (Some(owner), Some(inner)) = (&owner, line.strip_prefix("    ")) else { continue };
            if inner.starts_with("#[doc(hidden)]") {
                is_hidden = true;
            }
            if inner.starts_with([' ', '}', '/', '#', ')']) {
                continue;
            }
            if let Some(macro_name) = inner.strip_suffix("!();") {
                let methods = methods_of_macro(&source, macro_name).into_iter();
                found.extend(methods.map(|method| format!("rust {prefix}{owner}::{method}")));
            }
            let public = inner.strip_prefix("pub ").map(|rest| {
                let rest = rest.trim_start_matches("const ").trim_start_matches("async ");
                leading_identifier(rest.strip_prefix("fn ").unwrap_or(rest))
            });
            let variant =
                Some(leading_identifier(inner)).filter(|it| it.starts_with(char::is_uppercase));
            if let Some(member) = public.or(variant).filter(|_| !is_hidden) {
                found.insert(format!("rust {prefix}{owner}::{member}"));
                for (_, alias) in aliases.iter().filter(|(name, _)| name == owner) {
                    found.insert(format!("rust {prefix}{alias}::{member}"));
                }
            }
            is_hidden = false;
        }
    }
}

/// The public methods that a macro of the module `api` declares.
fn methods_of_macro(source: &Path, macro_name: &str) -> Vec<String> {
    let methods = |file: PathBuf| {
        let text = read(&file);
        let (_, rest) = text.split_once(&format!("macro_rules! {macro_name} {{"))?;
        let declared = rest.split("\n}").next()?.split("pub fn ").skip(1);
        Some(declared.map(|rest| leading_identifier(rest).to_owned()).collect())
    };
    files_with_extension(&source.join("api"), "rs")
        .into_iter()
        .find_map(methods)
        .unwrap_or_default()
}

/// `text` followed by the structs of options that it includes from `sources`.
fn with_flattened_options(text: &str, sources: &[String]) -> String {
    let mut all = text.to_owned();
    for field in text.split("#[command(flatten)]").skip(1) {
        let (_, path) = field.split_once(": ").unwrap();
        let included =
            leading_identifier(path.lines().next().unwrap().rsplit("::").next().unwrap());
        let struct_header = format!("struct {included} {{");
        for (_, rest) in sources.iter().filter_map(|source| source.split_once(&struct_header)) {
            all += &with_flattened_options(rest.split("\n}").next().unwrap(), sources);
        }
    }
    all
}

/// The options of each file with commands.
fn collect_command_names(root: &Path, found: &mut BTreeSet<String>) {
    let mut sources = files_with_extension(&root.join("cli/src"), "rs");
    sources.extend(files_with_extension(&root.join("server/command/src"), "rs"));
    let texts: Vec<String> = sources.iter().map(|file| read(file)).collect();
    for (file, text) in sources.iter().zip(&texts) {
        let command = file.file_stem().unwrap().to_str().unwrap();
        let text = with_flattened_options(text, &texts);
        let mut rest = text.as_str();
        while let Some((_, next)) = rest.split_once("#[arg(") {
            let (arguments, after) = next.split_once(")]").unwrap();
            rest = after;
            let words: Vec<&str> = arguments.split(',').map(str::trim).collect();
            let Some(long) = words.iter().find(|word| leading_identifier(word) == "long") else {
                continue;
            };
            let field = after
                .lines()
                .map(str::trim)
                .find(|line| !line.is_empty() && !line.starts_with(['#', '/', ')']));
            let field =
                leading_identifier(field.unwrap().trim_start_matches("pub ")).replace('_', "-");
            let option = long.split('"').nth(1).map_or(field, str::to_owned);
            found.insert(format!("command {command} --{option}"));
        }
    }
    let text = read(&root.join("cli/src/args.rs"));
    let (_, commands) = text.split_once("enum Command {").unwrap();
    let variants = commands.lines().take_while(|line| !line.starts_with('}')).map(str::trim);
    // A line of a help text can begin with a capital too.
    let variants =
        variants.filter(|line| line.starts_with(char::is_uppercase) && !line.contains(' '));
    found.extend(variants.map(|line| format!("command {}", leading_identifier(line))));
}

/// HTTP routes, from the reviewed OpenAPI document.
fn collect_http_names(root: &Path, found: &mut BTreeSet<String>) {
    let document: serde_json::Value =
        serde_json::from_str(&read(&root.join("server/openapi.json"))).unwrap();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let route = format!("http {} {path}", method.to_uppercase());
            found.insert(format!("{route} is {}", operation["operationId"].as_str().unwrap()));
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                found.insert(format!("{route} {}", parameter["name"].as_str().unwrap()));
            }
        }
    }
}

/// The methods and fields of the gRPC protocol.
fn collect_grpc_names(root: &Path, found: &mut BTreeSet<String>) {
    let mut message = "";
    let text = read(&root.join("proto/blockdb/v1/blockdb.proto"));
    for line in text.lines().map(str::trim).filter(|line| !line.starts_with("//")) {
        if let Some(method) = line.strip_prefix("rpc ") {
            found.insert(format!("grpc {}", method.trim_end_matches([';', '{', ' '])));
        } else if let Some(named) = line.strip_prefix("message ") {
            message = leading_identifier(named);
        } else if line.contains(" = ") && line.ends_with(';') && !line.starts_with("syntax") {
            found.insert(format!("grpc {message}: {line}"));
        }
    }
}

/// Parameters of a Python function that have a line each.
fn python_parameter_names<'t>(
    lines: impl Iterator<Item = &'t str>,
) -> impl Iterator<Item = &'t str> {
    let lines = lines.map(str::trim).take_while(|line| !line.starts_with(')'));
    lines.filter(|line| line.contains(": ")).map(leading_identifier)
}

/// The public classes and functions of the Python and the npm package, with their parameters and options.
fn collect_package_names(root: &Path, found: &mut BTreeSet<String>) {
    let is_public = |file: &PathBuf| !file.file_stem().unwrap().to_str().unwrap().starts_with('_');
    for file in
        files_with_extension(&root.join("python/src/blockdb"), "py").into_iter().filter(is_public)
    {
        let text = read(&file);
        let mut class = String::new();
        for (line_index, line) in text.lines().enumerate() {
            if !line.starts_with([' ', ')', ']', '#', '"']) && !line.is_empty() {
                class = line
                    .strip_prefix("class ")
                    .map_or(String::new(), |it| format!("{}.", leading_identifier(it)));
            }
            let inner = line.strip_prefix("    ").filter(|_| !class.is_empty()).unwrap_or(line);
            let method =
                inner.trim_start_matches("async ").strip_prefix("def ").map(leading_identifier);
            let method = method.or_else(|| inner.strip_prefix("class ").map(leading_identifier));
            if let Some(method) = method.filter(|name| !name.starts_with('_')) {
                let class_prefix = if inner.len() < line.len() { &*class } else { "" };
                found.insert(format!("python {class_prefix}{method}"));
                if line.ends_with('(') {
                    let parameters = python_parameter_names(text.lines().skip(line_index + 1));
                    found.extend(
                        parameters.map(|it| format!("python {class_prefix}{method}({it})")),
                    );
                }
            }
        }
    }
    for file in files_with_extension(&root.join("node/src"), "ts") {
        let mut interface = None;
        for line in read(&file).lines() {
            if !line.starts_with([' ', '}']) {
                interface = line
                    .strip_prefix("export interface ")
                    .map(|it| leading_identifier(it).to_owned());
            }
            let field =
                line.strip_prefix("  ").filter(|field| field.starts_with(char::is_alphabetic));
            if let (Some(interface), Some(field)) = (&interface, field) {
                found.insert(format!("node {interface}.{}", leading_identifier(field)));
            }
            let kinds = ["export interface ", "export class ", "export type ", "export function "];
            let named =
                kinds.into_iter().find_map(|kind| line.strip_prefix(kind)).map(leading_identifier);
            found.extend(named.map(|name| format!("node {name}")));
        }
    }
}

fn collect_all_names(root: &Path) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    collect_rust_names(root, &mut found);
    collect_command_names(root, &mut found);
    collect_http_names(root, &mut found);
    collect_grpc_names(root, &mut found);
    collect_package_names(root, &mut found);
    found
}

#[test]
fn no_name_that_users_rely_on_disappears() {
    let path = project_root().join("xtask/tests/promises.txt");
    if let Some(release) = std::env::var_os("BLOCKDB_PROMISES_OF") {
        let mut all = collect_all_names(Path::new(&release));
        all.extend(read(&path).lines().map(str::to_owned));
        let all: Vec<String> = all.into_iter().collect();
        std::fs::write(&path, all.join("\n") + "\n").unwrap();
    }
    let current_names = collect_all_names(&project_root());
    let promised = read(&path);
    let missing: Vec<&str> =
        promised.lines().filter(|name| !current_names.contains(*name)).collect();
    assert!(promised.lines().count() > 1000, "the list is too short");
    assert!(missing.is_empty(), "these names were promised to users:\n{}", missing.join("\n"));
}
