//! The steps of an import: find the files, open them, read the first batch, and store all batches.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use blockdb::hosting::collections::validate_name;
use blockdb::{Code, CollectionInfo, Db, Error, OnError, Result};

use super::batches::Batches;
use super::decision::{Decision, Glance};
use super::existing::OnExisting;
use super::identity::Hasher;
use super::inputs::Inputs;
use super::missing::{self, Missing};
use super::parse::{Batch, DateRewrite, Parse};
use super::preview::ImportPreview;
use super::rejected::{Rejected, is_about_item};
use super::sources::{self, Source};
use super::state::State;
use super::store::Store;
use super::times::Times;
use super::{ImportOptions, ImportReport, columns, thread};
use crate::advice::{self, KEY_FIELD, ON_EXISTING, STATE};
use crate::doubt::Doubts;
use crate::failure::{Failure, NOTHING_STORED, Outcome};
use crate::input::{StoredTypes, TableOptions};
use crate::observer::Messages;
use crate::profile::StoredProfile;

/// Added to the error that ends an import before the setup of the exported collection is applied.
pub(super) const SETUP_LEFT_OUT: &str =
    "the new collection has not got the settings, the schema and the indexes of the exported one";

/// What the caller has asked for.
pub(super) struct Request {
    /// The name of the collection.
    pub name: String,
    pub options: ImportOptions,
    /// The options for tables. Its clones share the types that are known.
    pub tables: TableOptions,
    /// What the collection remembers.
    pub stored: StoredProfile,
    /// Whether all inputs can be read twice.
    pub is_on_disk: bool,
    /// Whether the input is standard input.
    pub is_piped: bool,
    /// Whether the user has agreed to a new collection, so that a note about similar names is needless.
    pub is_confirmed: bool,
    pub messages: Messages,
}

/// An import whose files were found. None of them is open yet.
pub struct Sources {
    request: Request,
    sources: Vec<Source>,
    /// Whether messages name the file.
    are_several: bool,
    state: Option<State>,
}

/// An import whose input is open.
pub struct Import {
    request: Request,
    input: Input,
    state: Option<State>,
    rejected: Rejected,
}

enum Input {
    Unread(Box<Inputs>),
    Begun(Box<Begun>),
}

/// An input whose first batch has been read.
pub(super) struct Begun {
    pub first: Option<Batch>,
    pub rest: Batches,
    /// The names of the inputs.
    pub files: Vec<String>,
    pub decision: Decision,
    /// `None` for a pipe.
    pub glance: Option<Glance>,
}

impl Sources {
    /// Checks the options, finds the files, and locks the state file within `state_wait`. `database` is the folder of the
    /// database, which can be in a folder that is imported. If it is unknown, all databases are left out.
    pub fn find(
        name: &str,
        files: &[PathBuf],
        options: &ImportOptions,
        database: Option<&Path>,
        state_wait: Duration,
    ) -> Result<Sources> {
        options.caller.within(|| {
            let messages = Messages::new(options.observer.clone());
            // Check the name first, so that an invalid one leaves no new database behind.
            validate_name(name)?;
            options.check()?;
            let sources = sources::find(files, database, options.state.as_deref())?;
            if options.acks && sources.len() > 1 {
                return Err(Error::invalid(advice::for_command_or(
                    "--acks prints line numbers, so it needs a single file",
                    "acks reports line numbers, so it needs a single file",
                )));
            }
            let is_piped = sources.iter().any(|source| source.path == Path::new("-"));
            if options.state.is_some() && is_piped {
                return Err(Error::invalid(format!(
                    "{STATE} needs files, because standard input cannot be read again from its beginning"
                )));
            }
            // A folder or a pattern can have several files next time, so messages name the file.
            let are_several = !matches!(&sources[..], [source] if source.path == files[0]);
            let state = options.state.as_deref().map(|path| State::open(path, state_wait));
            let name = name.to_owned();
            let tables = options.tables();
            let options = options.clone();
            let request = Request {
                name,
                options,
                tables,
                stored: StoredProfile::default(),
                is_on_disk: sources.iter().all(|source| sources::is_on_disk(&source.path)),
                is_piped,
                is_confirmed: false,
                messages,
            };
            Ok(Sources { request, sources, are_several, state: state.transpose()? })
        })
    }

    /// Whether an earlier import has used the state file.
    pub fn is_resumed(&self) -> bool {
        self.state.as_ref().is_some_and(State::is_begun)
    }

    /// Notes that the user has agreed to create the collection if it does not exist.
    pub fn confirm(&mut self) {
        self.request.is_confirmed = true;
    }

    /// Receives the question if the import fails because the input can be read in several ways.
    pub fn doubts(&self) -> Doubts {
        self.request.tables.doubts.clone()
    }

    pub(super) fn messages(&self) -> Messages {
        self.request.messages.clone()
    }

    /// Leaves out the files that are completely stored. A single input is opened, which can wait for a pipe.
    pub fn open(self) -> Result<Import> {
        let Sources { request, mut sources, are_several, mut state } = self;
        request.options.caller.within(|| {
            if let Some(state) = &mut state {
                let count = sources.len();
                sources = state.begin(sources)?;
                if sources.len() < count {
                    let stored = count - sources.len();
                    request.messages.note(&format!("{stored} of {count} files are stored already"));
                }
            }
            let (contents, tables) = state.as_ref().map(|it| (it.contents(), it.tables())).unzip();
            let tables = TableOptions { tables, ..request.tables.clone() };
            let observer = request.messages.observer.clone();
            let mut inputs = Inputs::new(sources, are_several, &request.options, tables, observer)?;
            inputs.contents = contents;
            let rejected = Rejected::new(request.messages.clone());
            Ok(Import { request, input: Input::Unread(Box::new(inputs)), state, rejected })
        })
    }
}

impl Import {
    /// Reads the first batch for a database that does not exist yet, so that an unreadable input leaves none behind.
    pub fn read_ahead(self) -> Outcome<Import> {
        let Import { mut request, input, state, mut rejected } = self;
        let begun = request.options.caller.within(|| request.begin(input, None, &mut rejected))?;
        Ok(Import { request, input: Input::Begun(Box::new(begun)), state, rejected })
    }

    /// Stores all documents.
    pub fn store(self, db: &Db) -> Outcome<ImportReport> {
        let Import { mut request, input, mut state, mut rejected } = self;
        request.options.caller.within(|| {
            let info = request.existing_collection(db)?;
            if let Some(state) = &mut state {
                state.check(&db.collection(&request.name), info.as_ref())?;
            }
            let _types = info.as_ref().map(|_| request.read_profile(db)).transpose()?;
            let begun = request.begin(input, info.as_ref(), &mut rejected)?;
            request.tables.doubts.close();
            let store = request.write(db, info.as_ref(), begun, rejected, state)?;
            store.rejected.finish();
            let existing = store.existing.as_ref();
            Ok(ImportReport {
                inserted: store.inserted,
                revised: existing.map_or(0, |existing| existing.revised),
                unchanged: existing.map_or(0, |existing| existing.unchanged) + store.recognised,
                ended: store.marked,
                rejected: store.rejected.count(),
                rounded: store.rounded,
                errors: request.messages.errors(),
                notes: request.messages.notes(),
                seconds: request.messages.seconds(),
            })
        })
    }

    /// Reads all documents and describes them. `db` is `None` if the database does not exist.
    pub fn preview(self, db: Option<&Db>) -> Outcome<ImportPreview> {
        let Import { mut request, input, mut rejected, .. } = self;
        request.options.caller.within(|| {
            let info = db.map(|db| request.existing_collection(db)).transpose()?.flatten();
            let db = db.filter(|_| info.is_some());
            let _types = db.map(|db| request.read_profile(db)).transpose()?;
            let begun = request.begin(input, info.as_ref(), &mut rejected)?;
            Ok(request.preview(db.map(|db| db.collection(&request.name)), begun, rejected)?)
        })
    }
}

impl Request {
    /// Reads what the collection remembers. Until the result is dropped, columns also get the types of stored fields.
    fn read_profile(&mut self, db: &Db) -> Result<StoredTypes> {
        let collection = db.collection(&self.name);
        self.stored = StoredProfile::read(&collection)?;
        let mut types = self.stored.profile.reading.inferred.clone();
        Ok(self.tables.known.set_stored(move || {
            types.extend(columns::stored_types(&collection));
            types
        }))
    }

    /// Starts the reading thread, and waits for the first batch. `info` describes the collection if it exists.
    fn begin(
        &mut self,
        input: Input,
        info: Option<&CollectionInfo>,
        rejected: &mut Rejected,
    ) -> Outcome<Begun> {
        let mut inputs = match input {
            Input::Unread(inputs) => *inputs,
            Input::Begun(begun) => return Ok(*begun),
        };
        self.recall(&mut inputs);
        let options = &self.options;
        let own_key_field = || info.and_then(|info| info.settings.key_field.clone());
        let schema = info.and_then(|info| info.schema.as_ref()).filter(|_| !options.as_is);
        let parse = Parse {
            key_field: options.key_field.clone().or_else(own_key_field),
            records: options.records,
            as_is: options.as_is,
            rounds: options.round_decimals,
            keeps_all: options.keep_all,
            expands_dots: options.expand_dots,
            unpack: options.unpack.clone(),
            times: schema.and_then(|schema| Times::of(&schema.source)).map(Arc::new),
            dates: DateRewrite::of(options, info),
            derived_time: Arc::default(),
            compared: self.stored.profile.compared.clone(),
            batch: options.batch,
            skips_inputs: inputs.are_several && options.on_error == OnError::Skip,
            is_tracked: options.state.is_some(),
            repeats: options.on_existing != OnExisting::Reject,
            revises: options.on_existing == OnExisting::Revise,
            hasher: own_key_field().is_none().then(|| Hasher::new(&self.stored.secret)),
            compares_rows: options.on_existing == OnExisting::Skip
                || (options.on_existing == OnExisting::Reject && self.stored.profile.compares_rows),
        };
        let unstored = |error: Error| error.note(NOTHING_STORED);
        let is_first = info.is_none_or(|info| info.records == 0);
        let names = is_first.then(|| self.find_records(&mut inputs, parse.key_field.as_deref()));
        let names = names.transpose().map_err(unstored)?.unwrap_or_default();
        let glance = self.is_on_disk.then(|| Glance {
            paths: inputs.sources.iter().map(|source| source.path.clone()).collect(),
            encoding: options.encoding,
            place: inputs.place.clone(),
            tables: inputs.tables.clone(),
            parse: parse.clone(),
        });
        let skips_inputs = parse.skips_inputs;
        let derived_time = parse.derived_time.clone();
        let name = |file: usize| inputs.source(file).path.display().to_string();
        let files = (0..inputs.len()).map(name).collect();
        let mut rest = thread::spawn(inputs, parse, self.messages.observer.clone())?;
        let mut first = rest.next().transpose().map_err(|error| match error.code() {
            Code::Unavailable => unstored(error),
            _ => error,
        })?;
        if let Some(doubt) = self.tables.doubts.first().filter(|_| is_first) {
            return Err(unstored(doubt.to_error()).into());
        }
        if first.is_none() && options.state.is_none() && !options.mark_missing {
            rejected.note("the input has no documents");
        }
        if options.on_existing != OnExisting::Reject && first.as_ref().is_some_and(lacks_keys) {
            return Err(Error::invalid(format!(
                "{ON_EXISTING} compares keys, but the documents have none; name the field that contains \
                 the key with {KEY_FIELD}"
            ))
            .into());
        }
        if let Some(batch) = first.as_mut().filter(|batch| skips_inputs && batch.items.is_empty())
            && !batch.rejected.is_empty()
        {
            // None of the files has a document.
            let refused = std::mem::take(&mut batch.rejected);
            let count = refused.len() as u64;
            rejected.tell(refused, count);
            rejected.note(NOTHING_STORED);
            return Err(Failure::Rejected);
        }
        first.iter().flat_map(|batch| &batch.notes).for_each(|each| rejected.note(each));
        let decision = first.as_ref().map(|batch| self.decide(batch, names, glance.as_ref(), info));
        let decision = decision.transpose().map_err(unstored)?.unwrap_or_default();
        if let Some(time) = &decision.conversions.time {
            derived_time.get_or_init(|| time.clone());
        }
        first.iter_mut().for_each(|batch| decision.conversions.apply(batch));
        rest.conversions = decision.conversions.clone();
        Ok(Begun { first, rest, files, decision, glance })
    }

    /// Creates the collection if `info` is `None`, and writes all batches.
    fn write(
        &mut self,
        db: &Db,
        info: Option<&CollectionInfo>,
        mut begun: Begun,
        rejected: Rejected,
        mut state: Option<State>,
    ) -> Result<Store> {
        let collection = db.collection(&self.name);
        if info.is_none() {
            self.create_collection(db, &begun)?;
        } else if !begun.decision.time.is_empty() {
            self.configure_time(&collection, &begun)?;
        }
        let mut identity =
            self.identify(&collection, &begun).map_err(|it| it.note("0 records were stored"))?;
        let options = &self.options;
        let first = begun.first.as_ref();
        let existing = self.existing(db, info)?;
        let mut store = Store::new(db, &self.name, options.on_error, existing, rejected);
        store.collection.note_import();
        store.turns_on_revisions = info.is_none() && options.on_existing != OnExisting::Revise;
        store.begin_seq = info.map_or(0, |info| info.size);
        let ended_field =
            options.mark_missing.then(|| missing::prepare(&store.collection)).transpose()?;
        let mut missing = match options.mark_missing {
            true => Some(Missing::new(&store.collection, begun.files, options.missing_max)?),
            false => None,
        };
        let setup = first.and_then(|batch| batch.setup.clone()).filter(|_| info.is_none());
        begun.rest.reports_pauses =
            store.existing.as_ref().is_some_and(|existing| existing.may_wait);
        let mut has_marks = false;
        // A state file and acknowledgements need the result of each batch before the next one is written.
        let may_overlap = state.is_none() && !options.acks && !identity.knows_rows;
        let mut first = begun.first.map(Ok);
        let mut rest = begun.rest;
        while let Some(batch) = first.take().or_else(|| rest.next()) {
            let written = batch.and_then(|mut batch| {
                if batch.is_empty() {
                    store.settle()?;
                }
                has_marks = has_marks || missing::has_marks(&batch);
                if let Some(missing) = &mut missing {
                    missing.add(&batch);
                }
                if let Some(state) = &mut state {
                    state.send(&store.collection, &mut batch)?;
                }
                store.recognised += identity.remove_stored(&mut batch)?;
                identity.give_keys(&mut batch);
                let last_line = batch.last_line;
                let size = batch.items.len();
                let fits = |next: &Batch| next.items.len() == size && is_plain(next);
                let mut following = || {
                    let mut next = may_overlap.then(|| rest.next_if(fits))??;
                    identity.give_keys(&mut next);
                    Some(next)
                };
                store.write(batch, &mut following).map(|()| last_line)
            });
            // The batches before a rejected document are stored completely.
            let written = match written {
                Err(error) if is_about_item(error.code()) => store.settle().and(Err(error)),
                written => written,
            };
            let last_line = written.map_err(|error| match setup {
                None => store.ended(error),
                Some(_) => store.ended(error).note(SETUP_LEFT_OUT),
            })?;
            if options.acks {
                self.messages.observer.committed(last_line)?;
            }
        }

        // The steps that need the whole input.
        store.settle().map_err(|error| store.ended(error))?;
        if let Some((missing, field)) = missing.zip(ended_field) {
            let marked = missing.mark(db, &store.collection, &field, &mut store.rejected);
            store.marked = marked.map_err(|error| store.ended(error))?;
        }
        if let Some(state) = &mut state {
            state.finish()?;
            if store.rejected.count() > 0 {
                store.rejected.note(&format!(
                    "{STATE} does not read rejected lines of a stored file again, even with other options; import \
                     them without {STATE} from a new file outside the input, in a table with its header"
                ));
            }
        }
        self.conclude(&collection, &identity, store.rejected.count() == 0)
            .map_err(|error| store.ended(error))?;
        if let Some(setup) = setup {
            self.apply(&setup, &mut store)?;
        }
        if has_marks {
            self.note_marks(&mut store)?;
        }
        Ok(store)
    }
}

/// Whether a batch has only first revisions, and nothing to report.
fn is_plain(batch: &Batch) -> bool {
    let is_quiet = batch.rejected.is_empty() && batch.notes.is_empty() && batch.rounded == 0;
    is_quiet && batch.items.iter().all(|item| item.revision <= 1) && !missing::has_marks(batch)
}

/// Whether the documents of an import get generated keys.
fn lacks_keys(first: &Batch) -> bool {
    first.key_field.is_none() && first.items.iter().any(|item| item.key.is_none())
}
