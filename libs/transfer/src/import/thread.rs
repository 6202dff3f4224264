//! The reading thread of an import: reads one input after the other, and hands over batches of documents. A batch can
//! contain documents of several inputs, so thousands of small files need few commits.

use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex};

use blockdb::{Code, Error, InsertMany, Result};

use super::batches::{Batches, Open, locked};
use super::inputs::Inputs;
use super::parse::{Batch, Parse, Reading};
use super::pass::{Pass, Text};
use super::rejected::{InputLine, Rejection};
use super::state::contents::Contents;
use super::state::position::Position;
use super::state::resume::{Resumed, resume};
use crate::advice::AS_IS;
use crate::failure::NOTHING_STORED;
use crate::{Caller, Observer};

/// Maximum size of the encoded documents in a batch. It bounds the memory used between the two threads.
const BATCH_BYTES_MAX: usize = 8 << 20;
/// Capacity of the channel in batches. One is enough to keep both threads busy.
const BATCHES_WAITING: usize = 1;
/// Maximum number of rejections held back while no document with the key field was found.
const REJECTIONS_HELD: usize = 100_000;

/// Starts the reading thread. It ends at the end of the last input, or when the receiver is dropped. If `observer` cancels, the
/// next batch is an error with the code `unavailable`.
pub fn spawn(mut inputs: Inputs, parse: Parse, observer: Arc<dyn Observer>) -> Result<Batches> {
    let (sender, receiver) = sync_channel(BATCHES_WAITING);
    let open = Arc::<Mutex<Open>>::default();
    // A chosen batch size may be relied upon, for example to store all documents or none.
    let splits = parse.batch == InsertMany::default().batch;
    let waiting = inputs.is_waiting().filter(|_| splits).map(|waiting| (open.clone(), waiting));
    let contents = inputs.contents.take().unwrap_or_default();
    let reader = Reader { inputs, parse, open, sender, contents, progress: None };
    let caller = Caller::here();
    let thread = std::thread::Builder::new()
        .name("import".to_owned())
        .spawn(move || caller.within(|| reader.run()))
        .map_err(|error| {
            Error::new(
                Code::Unavailable,
                format!("cannot start a thread to read the input: {error}"),
            )
        })?;
    Ok(Batches::new(receiver, thread, observer, waiting))
}

/// The state of the reading thread.
struct Reader {
    inputs: Inputs,
    parse: Parse,
    /// The batch that is being filled.
    open: Arc<Mutex<Open>>,
    sender: SyncSender<Result<Batch>>,
    /// What is stored, or is in a batch. Empty without a state file.
    contents: Contents,
    /// How far the current input is in batches. `None` without a state file.
    progress: Option<Progress>,
}

/// How far the content of an input is stored, or is in batches.
struct Progress {
    /// The place of the content, and its id.
    content: usize,
    id: String,
    /// The position after the last document that was not rejected.
    position: Position,
    head: Vec<u64>,
}

/// Why an input is not read any further.
enum End {
    /// The rest of it is unreadable.
    Broken(Error),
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
            match self.read(file) {
                Ok(()) => {}
                Err(End::Unwanted) => return,
                Err(End::Broken(error)) => {
                    if !self.refuse(file, error) {
                        return;
                    }
                }
            }
            if let Some(Progress { content, position, head, .. }) = self.progress.take() {
                self.contents.advance(content, position, head, &self.inputs.source(file).name);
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

    /// Opens an input, and returns it with its first text that is not stored.
    fn begin(&mut self, file: usize) -> Result<(Pass, Option<Text>)> {
        locked(&self.open).begin_input();
        if !self.parse.is_tracked {
            let mut pass = Pass::new(self.inputs.open(file)?, &self.parse)?;
            let next = pass.read()?;
            return Ok((pass, next));
        }
        let Resumed { pass, next, content, note } =
            resume(&mut self.inputs, file, &self.parse, &mut self.contents)?;
        note.into_iter().for_each(|note| locked(&self.open).batch.note(note));
        let known = self.contents.get(content);
        // The state files of earlier builds have no heads.
        let heads = [&known.head[..], pass.head_to(known.stored)];
        let head = heads[usize::from(known.head.is_empty())].to_vec();
        self.progress =
            Some(Progress { content, id: known.id.clone(), position: known.stored, head });
        Ok((pass, next))
    }

    /// Reads one input, except for the documents that are stored already.
    fn read(&mut self, file: usize) -> Result<(), End> {
        let shared = self.open.clone();
        let (mut pass, mut next) = self.begin(file)?;
        let whole = self.inputs.line(file);
        if pass.documents.is_converted() {
            locked(&shared).batch.note("the input is UTF-16 and is converted to UTF-8".to_owned());
        }
        let mut has_list = false;
        while let Some((number, parsed)) = next {
            let line = InputLine { number, ..whole.clone() };
            let mut open = locked(&shared);
            pass.documents.take_notes().into_iter().for_each(|note| open.batch.note(note));
            if let Some(table) = pass.documents.take_structure() {
                if let Some(progress) = &self.progress {
                    self.inputs.add_table(&table);
                    open.batch.tables.push((progress.id.clone(), table.clone()));
                }
                open.batch.table.get_or_insert_with(|| Box::new(table));
            }
            let count = open.batch.items.len();
            pass.reading.add(&mut open, line, parsed)?;
            if let Some(progress) =
                self.progress.as_mut().filter(|_| open.batch.items.len() > count)
            {
                progress.position = pass.position;
                pass.head.clone_into(&mut progress.head);
                open.batch.reach(file, &progress.id, progress.position, &progress.head);
            }
            if !has_list && let Some(format) = pass.documents.list() {
                has_list = true;
                open.batch.add_format(format);
                open.batch.note(format!(
                    "the input is {format}: the items of its list are stored, without the object around them; \
                     {AS_IS} stores the whole object as one record"));
            }
            open.is_held = self.must_hold(&pass.reading, &open);
            let is_full =
                open.batch.len() >= self.parse.batch || open.batch.bytes >= BATCH_BYTES_MAX;
            let full = (is_full && !open.is_held).then(|| open.take());
            // The lock is not held while the input is read, so that the writing thread can take the batch meanwhile.
            drop(open);
            if let Some(batch) = full {
                self.sender.send(Ok(batch)).map_err(|_| End::Unwanted)?;
            }
            next = pass.read()?;
        }
        if let Some(refusal) = pass.reading.keys.refusal(true) {
            return Err(refusal.into());
        }
        let mut open = locked(&shared);
        // After the last document, there can be a repeated header.
        if pass.documents.take_structure().is_none() {
            pass.documents.take_notes().into_iter().for_each(|note| open.batch.note(note));
        }
        let waiting = pass.documents.waiting_row();
        if let Some(line) = waiting {
            open.batch.note(format!(
                "the row in line {line} of {} has no line end, so it may be incomplete; the next import stores it if \
                 it has one then, or if the file has not changed for an hour",
                self.inputs.source(file).path.display()
            ));
        }
        if let Some(Progress { id, position, head, .. }) = &self.progress {
            // A rejected document at the end may be incomplete, so it is read again when the file has grown.
            open.batch.reach(
                file,
                id,
                Position { has_ended: waiting.is_none(), ..*position },
                head,
            );
        }
        Ok(())
    }

    /// Whether the open batch must not be stored yet.
    fn must_hold(&self, reading: &Reading, open: &Open) -> bool {
        // If none of several inputs has a document, nothing is created.
        let has_nothing = self.parse.skips_inputs && !open.has_begun && open.batch.items.is_empty();
        (reading.keys.is_in_doubt() || has_nothing) && open.batch.rejected.len() < REJECTIONS_HELD
    }

    /// Rejects an input that cannot be read any further. Returns false if this ends the import.
    fn refuse(&mut self, file: usize, error: Error) -> bool {
        let line = self.inputs.line(file);
        let mut open = locked(&self.open);
        // If the input proves unreadable before any of its documents was handed over, reject it as a whole.
        let is_whole = error.code() == Code::InvalidArgument && open.forget_input();
        if is_whole {
            self.progress = None;
        }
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
            Some(name) => error.within(name),
            None => error,
        };
        let error = if has_nothing_stored { error.note(NOTHING_STORED) } else { error };
        let _ = self.sender.send(Err(error));
        false
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;
    use std::path::Path;
    use std::sync::atomic::AtomicBool;

    use super::*;
    use crate::input::Documents;

    fn read(text: &'static str, parse: &Parse) -> Vec<Result<Batch>> {
        let raw = Box::new(Cursor::new(text));
        let documents = Documents::new(raw, Path::new("test"), None).unwrap();
        spawn(Inputs::of(documents), parse.clone(), Arc::new(AtomicBool::new(false)))
            .unwrap()
            .collect()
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
