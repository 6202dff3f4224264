//! `demo`: shows the main features on a temporary database with sample data included in this program. Each step also
//! checks its result; the command fails if a check fails.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use blockdb::proof::{CheckOptions, VerifierKeys};
use blockdb::{
    Code, Collection, CollectionOptions, Db, Document, Error, Fault, IndexOptions, InsertMany,
    Options, Result, VerifyOptions, VerifyReport, doc,
};
use blockdb_transfer::steps::read_all_documents;
use clap::Args;
use indicatif::HumanCount;
use serde_json::json;

use crate::args::Cli;
use crate::commands::proofs::verify;
use crate::exit::CommandResult;
use crate::files;
use crate::output::Output;
use crate::stopwatch::Stopwatch;

/// Packages of a Linux distribution, one per line; see cli/data/README.md.
const SAMPLE_JSONL_GZ: &[u8] = include_bytes!("../../../data/packages-sample.jsonl.gz");
const COLLECTION: &str = "packages";
const SAMPLE_KEY: &str = "bash";

#[derive(Args, Debug)]
pub struct DemoCommand {
    /// Show the console in a browser instead
    #[arg(long)]
    ui: bool,
    /// With --ui: only print the address, and start no browser
    #[arg(long, requires = "ui")]
    #[cfg_attr(not(feature = "server"), allow(dead_code))]
    no_open: bool,
}

impl DemoCommand {
    #[cfg_attr(not(feature = "server"), allow(unused_variables))]
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        if !self.ui {
            return run_tour(output);
        }
        #[cfg(feature = "server")]
        return crate::commands::servers::ui::serve_demo(cli, !self.no_open, output);
        #[cfg(not(feature = "server"))]
        {
            let detail =
                "this program was built without the feature `server`, which has the console";
            Err(Error::new(Code::Unsupported, detail).into())
        }
    }
}

/// Runs the demonstration in the terminal.
fn run_tour(output: &mut Output) -> CommandResult {
    let folder = tempfile::Builder::new()
        .prefix("blockdb-demo-")
        .tempdir()
        .map_err(|error| Error::storage("make a temporary folder", Path::new("demo"), error))?;
    let dir = folder.path().join("data");
    let mut printer = StepPrinter { output, step_count: 0 };
    printer.print("A tour of BlockDB, on a temporary database that is deleted afterwards.\n")?;
    let stopwatch = Stopwatch::start();
    let keys_by_seq = run_normal_steps(&mut printer, &dir)?;
    run_tampering_steps(&mut printer, &dir, &keys_by_seq)?;
    let steps = printer.step_count;
    printer.print(&format!("\nAll {steps} steps succeeded in {:.1} s.", stopwatch.seconds()))?;
    printer.print(&next_steps_text())?;
    folder
        .close()
        .map_err(|error| Error::storage("remove the temporary folder", &dir, error).into())
}

/// Shows how to do the same with the user's own file. It calls this program as the user did, who may not have it in `PATH`.
fn next_steps_text() -> String {
    let program = std::env::args_os().next().unwrap_or_else(|| "blockdb".into());
    let program = crate::args::shell_quote(&program.to_string_lossy());
    format!(
        "\nNow with your own FILE of JSON lines or CSV. FIELD is a field that identifies each record, and KEY one of its values.\n\
         The database is the folder ./blockdb-data.\n\n  \
         {program} import events FILE --key-field FIELD\n  \
         {program} get events KEY\n  \
         {program} prove events KEY -o record.receipt\n  \
         {program} verifier-key > auditor.key\n  \
         {program} check record.receipt --verifier-key auditor.key\n  \
         {program} verify"
    )
}

/// The part without manipulation: create, import, read, revise, seal, prove, verify. Returns the key of each record
/// by its sequence number.
fn run_normal_steps(
    printer: &mut StepPrinter<'_>,
    dir: &Path,
) -> CommandResult<BTreeMap<u64, String>> {
    let (db, packages) = printer.step("Create a database and a collection in it", || {
        let db = Db::open(dir)?;
        let options = CollectionOptions::new().key_field("name").revisions(true);
        let packages = db.create_collection(COLLECTION, options)?;
        Ok((
            (db, packages),
            vec![format!("{COLLECTION:?}, keyed by the field \"name\", revisions on")],
        ))
    })?;
    printer.step("Import records", || import_step(&packages))?;
    let original_document = printer.step("Get a record by its key", || {
        let record =
            packages.get(SAMPLE_KEY)?.ok_or_else(|| demo_error("the record is missing"))?;
        let line =
            format!("{SAMPLE_KEY}: seq {}, {}", record.seq, package_summary(&record.document)?);
        Ok((record.document, vec![line]))
    })?;
    printer.step("Scan the keys that begin with \"lib\"", || scan_step(&packages))?;
    printer.step("Set a schema, and try an invalid document", || schema_step(&packages))?;
    printer.step("Create an index on two fields, and query by them", || query_step(&packages))?;
    printer.step("Append a revision; the previous one is kept", || {
        revise_step(&packages, &original_document)
    })?;
    printer.step("Seal pending records into a block", || {
        let block = packages.seal()?.ok_or_else(|| demo_error("nothing was sealed"))?;
        let last = block.first_seq + block.count.max(1) - 1;
        let leaves = format!("leaves {} to {last}", block.first_seq);
        let line = format!("block {}: {leaves}, hash {}", block.id, block.hash);
        Ok(((), vec![line, "each block contains the hash of the previous one".to_owned()]))
    })?;
    let receipt = printer.step("Prove a record", || prove_step(&packages))?;
    let verifier_keys = VerifierKeys::parse(&db.verifier_key()?)?;
    printer.step("Check the receipt offline, with only the verifier key", || {
        check_receipt_step(&receipt, &verifier_keys)
    })?;
    printer
        .step("Flip one bit of the receipt", || forged_receipt_step(&receipt, &verifier_keys))?;
    printer.step("Verify: re-hash all data", || {
        let report = db.verify_as_given(&VerifyOptions::default(), &|_, _| {})?;
        ensure(report.is_clean(), "an untouched database has faults")?;
        Ok(((), clean_report_lines(&report)))
    })?;
    let keys_by_seq = packages
        .scan(..)
        .into_iter()
        .map(|record| record.map(|scanned_record| (scanned_record.seq, scanned_record.key)));
    let keys_by_seq = keys_by_seq.collect::<Result<_>>()?;
    db.close()?;
    Ok(keys_by_seq)
}

/// The part with manipulation: changes one byte on disk, and expects `verify` and `get` to report it.
fn run_tampering_steps(
    printer: &mut StepPrinter<'_>,
    dir: &Path,
    keys_by_seq: &BTreeMap<u64, String>,
) -> CommandResult {
    let (path, offset) = printer.step("Flip one bit of one byte in the ledger on disk", || {
        let (path, file_bytes) = ledger_file(dir)?;
        let offset = file_bytes / 2;
        let (before, after) = files::flip_bit(&path, offset)?;
        let file = relative_path(&path, dir);
        let line = format!("{file} at byte {offset}: {before:#04x} is now {after:#04x}");
        Ok(((path, offset), vec![line]))
    })?;
    let db = Options::new().create(false).read_only(true).open(dir)?;
    let fault = printer.step("Verify again", || {
        let report = db.verify_as_given(&VerifyOptions::default(), &|_, _| {})?;
        let fault = fault_in_file(&report, &path)
            .ok_or_else(|| demo_error(&format!("the changed byte {offset} was not reported")))?;
        let mut fault = fault.clone();
        fault.file = fault.file.strip_prefix(dir).unwrap_or(&fault.file).to_owned();
        let lines = vec![verify::describe_fault(&fault)];
        Ok((fault, lines))
    })?;
    printer.step("Read the damaged record", || {
        let key = fault.seq.and_then(|seq| keys_by_seq.get(&seq));
        let key = key.ok_or_else(|| demo_error("the fault names no record"))?;
        match db.collection(COLLECTION).get(key) {
            Err(error) if error.code() == Code::Corrupt => {
                let line = format!("{key}: refused as corrupt, so no wrong record is returned");
                Ok(((), vec![line]))
            }
            Err(error) => Err(error),
            Ok(_) => Err(demo_error(&format!("{key} was returned although it is damaged"))),
        }
    })?;
    Ok(db.close()?)
}

fn import_step(packages: &Collection) -> Result<((), Vec<String>)> {
    let documents = read_all_documents(SAMPLE_JSONL_GZ, Path::new("the sample"))?;
    let count = documents.len() as u64;
    let result = packages.insert_many_with(documents, InsertMany::default(), &mut |_, _| {})?;
    ensure(result.inserted == count && packages.count()? == count, "records are missing")?;
    let line = format!("{} packages of a Linux distribution, durable on disk", HumanCount(count));
    Ok(((), vec![line]))
}

fn scan_step(packages: &Collection) -> Result<((), Vec<String>)> {
    let records = packages.scan_prefix("lib").limit(5).all()?;
    let keys: Vec<&str> = records.iter().map(|record| record.key.as_str()).collect();
    ensure(keys.len() == 5 && keys.is_sorted(), "keys are missing or out of order")?;
    Ok(((), vec![format!("the first five in byte order: {}", keys.join(", "))]))
}

fn schema_step(packages: &Collection) -> Result<((), Vec<String>)> {
    let schema = doc! {
        "type": "object",
        "properties": {
            "name": { "type": "string", "minLength": 2 },
            "section": { "type": "string" },
            "size": { "type": "integer", "minimum": 0 },
            "tags": { "type": "array", "items": { "type": "string" } }
        },
        "required": ["name", "version", "size"]
    };
    packages.set_schema(&schema)?;
    let invalid_document = doc! { "name": "x", "version": "1", "size": -1 };
    match packages.insert(invalid_document) {
        Err(error) if error.code() == Code::SchemaViolation => {
            let mut lines =
                vec!["all stored documents are valid; errors of an invalid one:".to_owned()];
            for violation in error.errors() {
                lines.push(format!(
                    "{}: {}, found {}",
                    violation.path, violation.rule, violation.found
                ));
            }
            Ok(((), lines))
        }
        _ => Err(demo_error("an invalid document was not refused")),
    }
}

fn query_step(packages: &Collection) -> Result<((), Vec<String>)> {
    packages.create_index("by_section", &["section", "-size"], IndexOptions::default())?;
    let find = packages.find(doc! { "section": "games", "tags": "role::program" })?;
    let find = find.sort("-size")?.limit(3);
    let explain = find.explain()?;
    ensure(explain.index.as_deref() == Some("by_section"), "the index is not used")?;
    let records = find.all()?;
    ensure(records.len() == 3, "games are missing")?;
    let mut lines = Vec::new();
    for record in &records {
        lines.push(format!("{}: {}", record.key, package_summary(&record.document)?));
    }
    lines.push(format!(
        "the three largest games, found by reading {} of {} records",
        explain.records_read,
        HumanCount(packages.count()?)
    ));
    Ok(((), lines))
}

fn revise_step(packages: &Collection, original_document: &Document) -> Result<((), Vec<String>)> {
    let mut changed = original_document.to_object();
    changed.insert("priority", "important");
    let document = Document::from_value(&changed)?;
    // The last argument is the revision that the record must have now.
    packages.put(SAMPLE_KEY, document, Some(1))?;
    let history = packages.history(SAMPLE_KEY)?;
    let revisions: Vec<u64> = history.iter().map(|record| record.revision).collect();
    ensure(
        revisions == [1, 2] && history[0].document == *original_document,
        "the first revision changed",
    )?;
    let mut lines = Vec::new();
    for record in &history {
        lines.push(format!("revision {}: {}", record.revision, package_summary(&record.document)?));
    }
    Ok(((), lines))
}

fn prove_step(packages: &Collection) -> Result<(Vec<u8>, Vec<String>)> {
    let receipt = packages.prove(SAMPLE_KEY)?;
    let files = blockdb::unpack(&receipt)?;
    let document_bytes =
        files.iter().find(|(name, _)| *name == "body.bin").map_or(0, |(_, b)| b.len());
    let line = format!(
        "{SAMPLE_KEY}: a receipt of {} bytes, including {document_bytes} bytes of the document",
        HumanCount(receipt.len() as u64)
    );
    Ok((receipt, vec![line]))
}

fn check_receipt_step(receipt: &[u8], keys: &VerifierKeys) -> Result<((), Vec<String>)> {
    let options = CheckOptions { key: Some(SAMPLE_KEY), ..Default::default() };
    let checked = blockdb::check_with(receipt, keys, options)?;
    ensure(
        checked.body_matches && checked.collection == COLLECTION,
        "the receipt is of something else",
    )?;
    let record = &checked.record;
    let lines = vec![
        format!(
            "in the log: leaf {} of {} signed leaves; the document matches",
            HumanCount(record.seq),
            HumanCount(checked.size)
        ),
        format!("a receipt does not prove that revision {} is the newest", record.revision),
    ];
    Ok(((), lines))
}

fn forged_receipt_step(receipt: &[u8], keys: &VerifierKeys) -> Result<((), Vec<String>)> {
    let mut forged = receipt.to_vec();
    let middle = forged.len() / 2;
    forged[middle] ^= 1;
    match blockdb::check(&forged, keys) {
        Err(error) if error.code() == Code::IntegrityViolation => {
            let line = format!("byte {middle} changed: refused; {}", error.detail());
            Ok(((), vec![line]))
        }
        _ => Err(demo_error("a forged receipt was not refused")),
    }
}

/// A summary of a package in one line.
fn package_summary(document: &Document) -> Result<String> {
    let mut words = Vec::new();
    for field in ["version", "priority", "size"] {
        if let Some(value) = document.get(field)? {
            let value = serde_json::to_string(&value)
                .map_err(|error| Error::new(Code::Internal, error.to_string()))?;
            words.push(format!("{field} {value}"));
        }
    }
    Ok(words.join(", "))
}

fn clean_report_lines(report: &VerifyReport) -> Vec<String> {
    let mut lines = Vec::new();
    for collection in report.collections.iter().filter(|collection| collection.name == COLLECTION) {
        lines.push(format!(
            "clean: {} leaves in {} blocks, root {}",
            HumanCount(collection.leaves),
            collection.blocks,
            collection.root
        ));
    }
    lines
}

/// The ledger segment of the demonstration's collection, and its length.
fn ledger_file(dir: &Path) -> Result<(PathBuf, u64)> {
    let db = Options::new().create(false).read_only(true).open(dir)?;
    let id = db.collection(COLLECTION).describe()?.id;
    db.close()?;
    let folder = dir.join("collections").join(format!("col_{id}"));
    files::largest_file(&folder, "blockchain_")?
        .ok_or_else(|| demo_error("there is no ledger file"))
}

/// The most precise fault reported for `path`.
fn fault_in_file<'a>(report: &'a VerifyReport, path: &Path) -> Option<&'a Fault> {
    let name = path.file_name()?;
    let in_file = report.faults.iter().filter(|fault| fault.file.file_name() == Some(name));
    in_file.max_by_key(|fault| (fault.seq.is_some(), fault.offset.is_some()))
}

fn relative_path(path: &Path, dir: &Path) -> String {
    path.strip_prefix(dir).unwrap_or(path).display().to_string()
}

fn ensure(condition: bool, message: &str) -> Result<()> {
    if condition { Ok(()) } else { Err(demo_error(message)) }
}

fn demo_error(detail: &str) -> Error {
    Error::new(Code::Internal, format!("the demonstration failed: {detail}"))
}

/// Prints numbered steps with their results and durations.
struct StepPrinter<'a> {
    output: &'a mut Output,
    step_count: u32,
}

impl StepPrinter<'_> {
    fn print(&mut self, text: &str) -> CommandResult {
        if !self.output.is_json() {
            self.output.write_line(text)?;
        }
        Ok(self.output.flush()?)
    }

    /// Runs and times one step. `action` returns its result and the lines to print.
    fn step<T>(
        &mut self,
        title: &str,
        action: impl FnOnce() -> Result<(T, Vec<String>)>,
    ) -> CommandResult<T> {
        self.step_count += 1;
        let stopwatch = Stopwatch::start();
        let (result, lines) = action()?;
        let elapsed_ms = stopwatch.elapsed().as_secs_f64() * 1000.0;
        if self.output.is_json() {
            let step =
                json!({ "step": self.step_count, "title": title, "told": lines, "ms": elapsed_ms });
            self.output.write_line(&step.to_string())?;
        } else {
            self.output
                .write_line(&format!("{:2}. {title} ({elapsed_ms:.1} ms)", self.step_count))?;
            for line in lines {
                self.output.write_line(&format!("      {line}"))?;
            }
        }
        self.output.flush()?;
        Ok(result)
    }
}
