//! The reading thread of an import: reads one input after the other, and hands over batches of documents. A batch can
//! contain documents of several inputs, so thousands of small files need few commits.

use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex};

use blockdb::{Code, Error, InsertMany, Result};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::batches::{Batches, Open, locked};
use super::exports::{self, Kind};
use super::inputs::Inputs;
use super::parse::{Batch, Parse, Reading};
use super::position::Position;
use crate::commands::rejected::{InputLine, Rejection};
use crate::exit;

/// Maximum size of the encoded documents in a batch. It bounds the memory used between the two threads.
const BATCH_BYTES_MAX: usize = 8 << 20;
/// Capacity of the channel in batches. One is enough to keep both threads busy.
const BATCHES_WAITING: usize = 1;
/// Maximum number of rejections held back while no document with the key field was found.
const REJECTIONS_HELD: usize = 100_000;

/// Starts the reading thread. It ends at the end of the last input, or when the receiver is dropped. If `stop` is set, the
/// next batch is an error with the code `unavailable`.
pub fn spawn(inputs: Inputs, parse: Parse, stop: Arc<AtomicBool>) -> Result<Batches> {
    let (sender, receiver) = sync_channel(BATCHES_WAITING);
    let open = Arc::<Mutex<Open>>::default();
    // A chosen batch size may be relied upon, for example to store all documents or none.
    let splits = parse.batch == InsertMany::default().batch;
    let waiting = inputs.is_waiting().filter(|_| splits).map(|waiting| (open.clone(), waiting));
    let reader = Reader { inputs, parse, open, sender };
    let thread = std::thread::Builder::new()
        .name("import".to_owned())
        .spawn(move || reader.run())
        .map_err(|error| {
            Error::new(
                Code::Unavailable,
                format!("cannot start a thread to read the input: {error}"),
            )
        })?;
    Ok(Batches::new(receiver, thread, stop, waiting))
}

/// The state of the reading thread.
struct Reader {
    inputs: Inputs,
    parse: Parse,
    /// The batch that is being filled.
    open: Arc<Mutex<Open>>,
    sender: SyncSender<Result<Batch>>,
}

/// Why an input is not read any further.
enum End {
    /// The rest of it is unreadable.
    Broken(Error),
    /// It does not begin with the documents that an earlier import has read.
    Changed(Error),
    /// The writing thread has stopped. It has already reported the reason.
    Unwanted,
}

impl From<Error> for End {
    fn from(error: Error) -> Self {
        End::Broken(error)
    }
}

impl Reader {
    fn run(mut self) {
        for file in 0..self.inputs.len() {
            let read = match self.read(file) {
                Err(End::Changed(_)) if self.parse.repeats => self.read_again(file),
                read => read,
            };
            match read {
                Ok(()) => {}
                Err(End::Unwanted) => return,
                Err(End::Broken(error) | End::Changed(error)) => {
                    if !self.refuse(file, error) {
                        return;
                    }
                }
            }
        }
        let mut open = locked(&self.open);
        let last = (!open.batch.is_empty()).then(|| open.take());
        drop(open);
        // Sending fails if the writing thread has stopped; it has already reported the reason.
        if let Some(batch) = last {
            let _ = self.sender.send(Ok(batch));
        }
    }

    /// Reads a changed file from its beginning.
    fn read_again(&mut self, file: usize) -> Result<(), End> {
        let mut open = locked(&self.open);
        let name = self.inputs.source(file).path.display().to_string();
        open.batch.note(format!(
            "{name} is not as it was when it was imported, so all of it is imported again"
        ));
        open.batch.repeated.push(file);
        drop(open);
        self.inputs.begin_again(file);
        self.read(file)
    }

    /// Reads one input, except for the documents that are stored already.
    fn read(&mut self, file: usize) -> Result<(), End> {
        let begin = self.inputs.source(file).begin;
        let shared = self.open.clone();
        locked(&shared).begin_input();
        let mut documents = self.inputs.open(file)?;
        let whole = self.inputs.line(file);
        let mut reading = Reading::new(&self.parse);
        if documents.is_table()? {
            reading.begin_table(documents.has_keys())?;
        }
        if documents.is_converted() {
            locked(&shared).batch.note("the input is UTF-16 and is converted to UTF-8".to_owned());
        }
        let (mut position, mut accepted) = (Position::default(), begin);
        // Documents that are stored already are parsed too, because the meaning of later ones can depend on them.
        let mut past = Open::default();
        let mut has_list = false;
        loop {
            // The lock is not held while the input is read, so that the writing thread can take the batch meanwhile.
            let mut hash = position.hash;
            let next = documents.next(&mut |text| {
                if self.parse.is_tracked {
                    hash = xxh3_64_with_seed(text, position.hash);
                }
                reading.read(text)
            })?;
            let Some((number, parsed)) = next else { break };
            position = Position { documents: position.documents + 1, hash, has_ended: false };
            reading.number = position.documents;
            let line = InputLine { number, ..whole.clone() };
            if position.documents <= begin.documents {
                reading.add(&mut past, line, parsed)?;
                past.take();
                if position.documents == begin.documents && position.hash != begin.hash {
                    let documents = begin.documents;
                    return Err(changed(format!("its first {documents} documents have changed")));
                }
                continue;
            }
            let mut open = locked(&shared);
            documents.take_notes().into_iter().for_each(|note| open.batch.note(note));
            if let Some(table) = documents.take_structure().filter(|_| self.parse.is_tracked) {
                open.batch.tables.push((file, table));
            }
            let count = open.batch.items.len();
            reading.add(&mut open, line, parsed)?;
            if self.parse.is_tracked && open.batch.items.len() > count {
                accepted = position;
                open.batch.reach(file, accepted);
            }
            if !has_list && let Some(format) = documents.list() {
                has_list = true;
                open.batch.add_format(format);
                open.batch.note(format!(
                    "the input is {format}: the items of its list are stored, without the object around them; \
                     --as-is stores the whole object as one record"
                ));
            }
            open.is_held = self.must_hold(&reading, &open);
            let is_full =
                open.batch.len() >= self.parse.batch || open.batch.bytes >= BATCH_BYTES_MAX;
            if is_full && !open.is_held {
                let batch = open.take();
                drop(open);
                self.sender.send(Ok(batch)).map_err(|_| End::Unwanted)?;
            }
        }
        if position.documents < begin.documents {
            let (found, documents) = (position.documents, begin.documents);
            return Err(changed(format!("it has {found} instead of {documents} documents")));
        }
        if let Some(refusal) = reading.keys.refusal(true) {
            return Err(refusal.into());
        }
        let mut open = locked(&shared);
        if self.parse.is_tracked {
            // A rejected document at the end may be incomplete, so it is read again when the file has grown.
            open.batch.reach(file, Position { has_ended: true, ..accepted });
        }
        self.note_likely_list(&reading, file, &mut open.batch);
        Ok(())
    }

    /// Whether the open batch must not be stored yet.
    fn must_hold(&self, reading: &Reading, open: &Open) -> bool {
        // If none of several inputs has a document, nothing is created.
        let has_nothing = self.parse.skips_inputs && !open.has_begun && open.batch.items.is_empty();
        (reading.keys.is_in_doubt() || has_nothing) && open.batch.rejected.len() < REJECTIONS_HELD
    }

    /// Notes that the only document of an input may contain the actual documents.
    fn note_likely_list(&self, reading: &Reading, file: usize, batch: &mut Batch) {
        let is_only = reading.number == 1 && reading.kind == Some(Kind::Documents);
        let item = batch.items.last().filter(|item| item.line.file == file);
        let Some(item) = item.filter(|_| is_only && !self.parse.as_is) else { return };
        if let Some(field) = exports::likely_list(&item.document.to_object()) {
            batch.note(format!(
                "the input is a single document with a list of objects in {field:?}; if these are the \
                 records, import them with --records-at {field}"
            ));
        }
    }

    /// Rejects an input that cannot be read any further. Returns false if this ends the import.
    fn refuse(&mut self, file: usize, error: Error) -> bool {
        let line = self.inputs.line(file);
        let mut open = locked(&self.open);
        // If the input proves unreadable before any of its documents was handed over, reject it as a whole.
        let is_whole = error.code() == Code::InvalidArgument && open.forget_input();
        if self.parse.skips_inputs {
            open.batch.rejected.push(Rejection::new(line, &error));
            return true;
        }
        let is_first = !open.has_begun;
        let last = (!open.batch.is_empty()).then(|| open.take());
        drop(open);
        let has_nothing_stored = is_whole && is_first && last.is_none();
        if let Some(batch) = last {
            let _ = self.sender.send(Ok(batch));
        }
        let error = match &line.name {
            Some(name) => Error::new(error.code(), format!("{name}: {}", exit::detail(&error))),
            None => error,
        };
        let error = if has_nothing_stored { error.note("nothing was stored") } else { error };
        let _ = self.sender.send(Err(error));
        false
    }
}

fn changed(what: String) -> End {
    End::Changed(Error::new(
        Code::PreconditionFailed,
        format!(
            "the file is not as it was when it was imported: {what}; import it again with --on-existing revise, which \
             compares keys, or put new documents into a new file"
        ),
    ))
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;
    use std::path::Path;

    use super::*;
    use crate::input::Documents;

    fn read(text: &'static str, parse: &Parse) -> Vec<Result<Batch>> {
        let raw = Box::new(Cursor::new(text));
        let documents = Documents::new(raw, Path::new("test"), None).unwrap();
        spawn(Inputs::of(documents), parse.clone(), Arc::default()).unwrap().collect()
    }

    fn batches(text: &'static str, parse: &Parse) -> Vec<Batch> {
        read(text, parse).into_iter().map(Result::unwrap).collect()
    }

    fn documents() -> Parse {
        Parse { key_field: Some("id".to_owned()), batch: 2, ..Parse::default() }
    }

    #[test]
    fn batches_hold_lines_whether_they_are_documents_or_not() {
        let text = "{\"id\":1}\n\nnonsense\n{\"id\":\"x\"}\n{\"id\":1.5}\n{}\n";
        let found = batches(text, &documents());
        let lines: Vec<Vec<u64>> = found
            .iter()
            .map(|batch| batch.items.iter().map(|item| item.line.number).collect())
            .collect();
        let rejected: Vec<Vec<u64>> = found
            .iter()
            .map(|batch| batch.rejected.iter().map(|rejection| rejection.line.number).collect())
            .collect();
        assert_eq!(lines, [vec![1], vec![4], vec![]]);
        assert_eq!(rejected, [vec![3], vec![5], vec![6]]);
        assert_eq!(found.iter().map(|batch| batch.last_line).collect::<Vec<_>>(), [3, 5, 6]);
        let keys: Vec<_> =
            found.iter().flat_map(|batch| &batch.items).map(|item| &item.key).collect();
        assert_eq!(keys, [&Some("1".to_owned()), &Some("x".to_owned())]);
    }

    #[test]
    fn no_batch_is_returned_before_a_document_has_the_key_field() {
        let found = read("{\"ID\":1}\n{\"ID\":2}\n{\"ID\":3}\n", &documents());
        let [Err(error)] = &found[..] else { panic!("{found:?}") };
        assert!(error.detail().contains("none of the 3 documents has a field \"id\""), "{error}");
        let found = batches("{\"ID\":1}\n{\"ID\":2}\n{\"ID\":3}\n{\"id\":4}\n", &documents());
        let [batch] = &found[..] else { panic!("{found:?}") };
        assert_eq!((batch.rejected.len(), batch.items.len()), (3, 1));
    }

    #[test]
    fn a_record_gives_its_key_its_revision_and_its_document() {
        let text = r#"{"collection":"c","key":"k","seq":9,"revision":2,"document":{"a":12.0}}"#;
        let found = batches(text, &Parse { records: true, batch: 9, ..Parse::default() });
        let item = &found[0].items[0];
        assert_eq!((item.key.as_deref(), item.revision), (Some("k"), 2));
        assert_eq!(item.document.to_json(), r#"{"a":12.0}"#);
    }
}
