//! The reading thread of an import: reads one input after the other, and hands over batches of documents. A batch can
//! contain documents of several inputs, so thousands of small files need few commits. A *content* is the data
//! of an input, which the state file recognises by the hashes at its first documents (`head_hashes`).

use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex};

use blockdb::{Code, Error, InsertMany, Result};

use super::batches::{BatchReceiver, InputCounts, OpenBatch, lock_open_batch};
use super::input_pass::{InputReader, NumberedText};
use super::inputs::ImportInputs;
use super::parse::{ImportBatch, InputParser, ParseOptions};
use super::rejected::{InputLine, Rejection};
use super::state_file::contents::ContentIndex;
use super::state_file::position::DocumentPosition;
use super::state_file::resume::{ResumedInput, resume};
use crate::failure::NOTHING_STORED_NOTE;
use crate::option_names::AS_IS_OPTION;
use crate::{Caller, Observer};

/// Maximum size of the encoded documents in a batch. It bounds the memory used between the two threads.
const BATCH_BYTES_MAX: usize = 8 << 20;
/// Capacity of the channel in batches. One is enough to keep both threads busy.
const CHANNEL_CAPACITY: usize = 1;
/// Maximum number of rejections held back while no document with the key field was found.
const HELD_REJECTIONS_MAX: usize = 100_000;

/// Starts the reading thread. It ends at the end of the last input, or when the receiver is dropped. If `observer` cancels, the
/// next batch is an error with the code `unavailable`.
pub fn spawn(
    mut inputs: ImportInputs,
    parse_options: ParseOptions,
    observer: Arc<dyn Observer>,
) -> Result<BatchReceiver> {
    let (sender, receiver) = sync_channel(CHANNEL_CAPACITY);
    let open_batch = Arc::<Mutex<OpenBatch>>::default();
    // A chosen batch size may be relied upon, for example to store all documents or none.
    let allows_partial_batches = parse_options.batch_size == InsertMany::default().batch;
    let batch_and_waiting_flag = inputs
        .waiting_flag()
        .filter(|_| allows_partial_batches)
        .map(|waiting| (open_batch.clone(), waiting));
    let contents = inputs.tracked_contents.take().unwrap_or_default();
    let counts = Arc::<InputCounts>::default();
    let reader = ReaderThread {
        inputs,
        parse_options,
        open_batch,
        sender,
        contents,
        progress: None,
        counts: counts.clone(),
    };
    let caller = Caller::current();
    let thread = std::thread::Builder::new()
        .name("import".to_owned())
        .spawn(move || caller.run_as_caller(|| reader.run()))
        .map_err(|error| {
            Error::new(
                Code::Unavailable,
                format!("cannot start a thread to read the input: {error}"),
            )
        })?;
    Ok(BatchReceiver::new(receiver, thread, observer, batch_and_waiting_flag, counts))
}

/// The state of the reading thread.
struct ReaderThread {
    inputs: ImportInputs,
    parse_options: ParseOptions,
    /// The batch that is being filled.
    open_batch: Arc<Mutex<OpenBatch>>,
    sender: SyncSender<Result<ImportBatch>>,
    /// What is stored, or is in a batch. Empty without a state file.
    contents: ContentIndex,
    /// How far the current input is in batches. `None` without a state file.
    progress: Option<ContentProgress>,
    counts: Arc<InputCounts>,
}

/// How far the content of an input is stored, or is in batches.
struct ContentProgress {
    /// The place of the content, and its id.
    content_index: usize,
    id: String,
    /// The position after the last document that was not rejected.
    position: DocumentPosition,
    head_hashes: Vec<u64>,
}

/// Why an input is not read any further.
enum StopReason {
    /// The rest of it is unreadable.
    Unreadable(Error),
    /// The writing thread has stopped. It has already reported the reason.
    WriterStopped,
}

impl From<Error> for StopReason {
    fn from(error: Error) -> Self {
        StopReason::Unreadable(error)
    }
}

impl ReaderThread {
    fn run(mut self) {
        for file_index in 0..self.inputs.len() {
            match self.read_input(file_index) {
                Ok(()) => {}
                Err(StopReason::WriterStopped) => return,
                Err(StopReason::Unreadable(error)) => {
                    if !self.reject_input(file_index, error) {
                        return;
                    }
                }
            }
            if let Some(ContentProgress { content_index, position, head_hashes, .. }) =
                self.progress.take()
            {
                self.contents.advance(
                    content_index,
                    position,
                    head_hashes,
                    &self.inputs.source(file_index).canonical_path,
                );
            }
        }
        let mut open_batch = lock_open_batch(&self.open_batch);
        let last_batch = (!open_batch.batch.is_empty()).then(|| open_batch.take());
        drop(open_batch);
        // Sending fails if the writing thread has stopped; it has already reported the reason.
        if let Some(batch) = last_batch {
            let _ = self.sender.send(Ok(batch));
        }
    }

    /// Opens an input, and returns it with its first text that is not stored.
    fn open_input(&mut self, file_index: usize) -> Result<(InputReader, Option<NumberedText>)> {
        lock_open_batch(&self.open_batch).begin_input();
        if !self.parse_options.tracks_position {
            let mut pass = InputReader::new(self.inputs.open(file_index)?, &self.parse_options)?;
            let next = pass.read()?;
            return Ok((pass, next));
        }
        let ResumedInput { pass, next_text: next, content_index, user_note: note } =
            resume(&mut self.inputs, file_index, &self.parse_options, &mut self.contents)?;
        note.into_iter().for_each(|note| lock_open_batch(&self.open_batch).batch.add_note(note));
        let known_content = self.contents.get(content_index);
        // The state files of earlier builds have no head hashes.
        let head_hash_candidates =
            [&known_content.head_hashes[..], pass.head_hashes_up_to(known_content.stored_position)];
        let head_hashes =
            head_hash_candidates[usize::from(known_content.head_hashes.is_empty())].to_vec();
        self.progress = Some(ContentProgress {
            content_index,
            id: known_content.id.clone(),
            position: known_content.stored_position,
            head_hashes,
        });
        Ok((pass, next))
    }

    /// Reads one input, except for the documents that are stored already.
    fn read_input(&mut self, file_index: usize) -> Result<(), StopReason> {
        let shared_batch = self.open_batch.clone();
        let (mut pass, mut next) = self.open_input(file_index)?;
        // An earlier import has counted the rows before its position.
        if self.progress.as_ref().is_some_and(|it| it.position.documents > 0) {
            pass.reader.take_left_out_count();
        }
        let file_location = self.inputs.input_location(file_index);
        if pass.reader.is_detected_utf16() {
            lock_open_batch(&shared_batch)
                .batch
                .add_note("the input is UTF-16 and is converted to UTF-8".to_owned());
        }
        let mut has_noted_list_format = false;
        while let Some((line_number, parsed)) = next {
            let line = InputLine { number: line_number, ..file_location.clone() };
            let mut open_batch = lock_open_batch(&shared_batch);
            pass.reader
                .take_user_messages()
                .into_iter()
                .for_each(|note| open_batch.batch.add_note(note));
            if let Some(table) = pass.reader.take_table_structure() {
                if let Some(progress) = &self.progress {
                    self.inputs.add_table(&table);
                    open_batch
                        .batch
                        .tables_by_content_id
                        .push((progress.id.clone(), table.clone()));
                }
                open_batch.batch.first_table.get_or_insert_with(|| Box::new(table));
            }
            let item_count_before = open_batch.batch.items.len();
            pass.parser.add(&mut open_batch, line, parsed)?;
            if let Some(progress) =
                self.progress.as_mut().filter(|_| open_batch.batch.items.len() > item_count_before)
            {
                progress.position = pass.position;
                pass.head_hashes.clone_into(&mut progress.head_hashes);
                open_batch.batch.set_file_progress(
                    file_index,
                    &progress.id,
                    progress.position,
                    &progress.head_hashes,
                );
            }
            if !has_noted_list_format && let Some(format) = pass.reader.list_format() {
                has_noted_list_format = true;
                open_batch.batch.add_format(format);
                open_batch.batch.add_note(format!(
                    "the input is {format}: the items of its list are stored, without the object around them; \
                     {AS_IS_OPTION} stores the whole object as one record"));
            }
            open_batch.awaits_key_field = self.must_hold_back_batch(&pass.parser, &open_batch);
            let is_full = open_batch.batch.len() >= self.parse_options.batch_size
                || open_batch.batch.bytes >= BATCH_BYTES_MAX;
            let full_batch = (is_full && !open_batch.awaits_key_field).then(|| open_batch.take());
            // The lock is not held while the input is read, so that the writing thread can take the batch meanwhile.
            drop(open_batch);
            if let Some(batch) = full_batch {
                self.sender.send(Ok(batch)).map_err(|_| StopReason::WriterStopped)?;
            }
            next = pass.read()?;
        }
        if let Some(refusal) = pass.parser.key_extractor.missing_field_error(true) {
            return Err(refusal.into());
        }
        self.counts.add_left_out(pass.reader.take_left_out_count());
        let mut open_batch = lock_open_batch(&shared_batch);
        // After the last document, there can be a repeated header.
        if pass.reader.take_table_structure().is_none() {
            pass.reader
                .take_user_messages()
                .into_iter()
                .for_each(|note| open_batch.batch.add_note(note));
        }
        let incomplete_line = pass.reader.incomplete_row_line();
        if let Some(line) = incomplete_line {
            open_batch.batch.add_note(format!(
                "the row in line {line} of {} has no line end, so it may be incomplete; the next import stores it if \
                 it has one then, or if the file has not changed for an hour",
                self.inputs.source(file_index).path.display()
            ));
        }
        if let Some(ContentProgress { id, position, head_hashes, .. }) = &self.progress {
            // A rejected document at the end may be incomplete, so it is read again when the file has grown.
            open_batch.batch.set_file_progress(
                file_index,
                id,
                DocumentPosition { has_ended: incomplete_line.is_none(), ..*position },
                head_hashes,
            );
        }
        Ok(())
    }

    /// Whether the open batch must not be stored yet.
    fn must_hold_back_batch(&self, parser: &InputParser, open_batch: &OpenBatch) -> bool {
        // If none of several inputs has a document, nothing is created.
        let has_nothing = self.parse_options.skips_unreadable_inputs
            && !open_batch.has_sent_batch
            && open_batch.batch.items.is_empty();
        (parser.key_extractor.is_missing_in_all() || has_nothing)
            && open_batch.batch.rejected.len() < HELD_REJECTIONS_MAX
    }

    /// Rejects an input that cannot be read any further. Returns false if this ends the import.
    fn reject_input(&mut self, file_index: usize, error: Error) -> bool {
        let line = self.inputs.input_location(file_index);
        let mut open_batch = lock_open_batch(&self.open_batch);
        // If the input proves unreadable before any of its documents was handed over, reject it as a whole.
        let is_rejected_entirely =
            error.code() == Code::InvalidArgument && open_batch.discard_current_input();
        if is_rejected_entirely {
            self.progress = None;
        }
        if self.parse_options.skips_unreadable_inputs {
            open_batch.batch.rejected.push(Rejection::new(line, &error));
            return true;
        }
        let is_first_batch = !open_batch.has_sent_batch;
        let last_batch = (!open_batch.batch.is_empty()).then(|| open_batch.take());
        drop(open_batch);
        let has_nothing_stored = is_rejected_entirely && is_first_batch && last_batch.is_none();
        if let Some(batch) = last_batch {
            let _ = self.sender.send(Ok(batch));
        }
        let error = match &line.name {
            Some(name) => error.with_context(name),
            None => error,
        };
        let error = if has_nothing_stored { error.note(NOTHING_STORED_NOTE) } else { error };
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
    use crate::input::DocumentReader;

    fn read(text: &'static str, parse_options: &ParseOptions) -> Vec<Result<ImportBatch>> {
        let raw = Box::new(Cursor::new(text));
        let documents = DocumentReader::new(raw, Path::new("test"), None).unwrap();
        spawn(
            ImportInputs::from_documents(documents),
            parse_options.clone(),
            Arc::new(AtomicBool::new(false)),
        )
        .unwrap()
        .collect()
    }

    fn batches(text: &'static str, parse_options: &ParseOptions) -> Vec<ImportBatch> {
        read(text, parse_options).into_iter().map(Result::unwrap).collect()
    }

    fn keyed_options() -> ParseOptions {
        ParseOptions { key_field: Some("id".to_owned()), batch_size: 2, ..ParseOptions::default() }
    }

    #[test]
    fn batches_hold_lines_whether_they_are_documents_or_not() {
        let text = "{\"id\":1}\n\nnonsense\n{\"id\":\"x\"}\n{\"id\":1.5}\n{}\n";
        let found = batches(text, &keyed_options());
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
        let found = read("{\"ID\":1}\n{\"ID\":2}\n{\"ID\":3}\n", &keyed_options());
        let [Err(error)] = &found[..] else { panic!("{found:?}") };
        assert!(error.detail().contains("none of the 3 documents has a field \"id\""), "{error}");
        let found = batches("{\"ID\":1}\n{\"ID\":2}\n{\"ID\":3}\n{\"id\":4}\n", &keyed_options());
        let [batch] = &found[..] else { panic!("{found:?}") };
        assert_eq!((batch.rejected.len(), batch.items.len()), (3, 1));
    }

    #[test]
    fn a_record_gives_its_key_its_revision_and_its_document() {
        let text = r#"{"collection":"c","key":"k","seq":9,"revision":2,"document":{"a":12.0}}"#;
        let found = batches(
            text,
            &ParseOptions { expects_records: true, batch_size: 9, ..ParseOptions::default() },
        );
        let item = &found[0].items[0];
        assert_eq!((item.key.as_deref(), item.revision), (Some("k"), 2));
        assert_eq!(item.document.to_json(), r#"{"a":12.0}"#);
    }
}
