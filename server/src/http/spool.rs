//! Holds the results of operations until all of them are executed. Only then is it known whether the request succeeds.
//! They can be larger than the memory of the server, so long results are written to a file.
//! A response whose length must be known first waits here too.
//! A server with a master key encrypts this file with a key that exists only in memory.

use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};

use blockdb::unstable::Database;
use blockdb::unstable::limits::BATCH_BYTES_MAX;
use blockdb::{Error, Result};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use tempfile::SpooledTempFile;

use super::stream::BUFFERED_BYTES_MAX;

/// The text is written and read in chunks of this size.
const CHUNK_BYTES: usize = 256 << 10;

/// A text of any length. A long text is in a file without a name, which the system deletes when it is closed.
#[derive(Debug)]
pub struct SpooledText {
    file: SpooledTempFile,
    folder: PathBuf,
    /// The end of the text, which is shorter than a chunk.
    partial_chunk: Vec<u8>,
    /// The number of chunks in `file`.
    chunk_count: u64,
    /// Encrypts each chunk. It is used for this text only, so the number of a chunk can be its nonce.
    key: Option<LessSafeKey>,
}

impl SpooledText {
    /// Creates an empty text. Its file is in the folder of the database. Without a folder, the text remains in memory.
    pub fn new(database: &Database) -> Self {
        SpooledText::for_database(database, BATCH_BYTES_MAX)
    }

    /// Like [`SpooledText::new`], for a text that is known to be long. It needs no memory.
    pub fn without_memory_buffer(database: &Database) -> Self {
        SpooledText::for_database(database, 0)
    }

    fn for_database(database: &Database, memory_bytes_max: usize) -> Self {
        let memory_bytes_max =
            if database.status().is_in_memory { usize::MAX } else { memory_bytes_max };
        let secret =
            database.host().vfs.encryption().map(|_| database.host().random.random_bytes());
        SpooledText::with_memory_limit(memory_bytes_max, database.dir(), secret)
    }

    fn with_memory_limit(memory_bytes_max: usize, folder: &Path, secret: Option<[u8; 32]>) -> Self {
        let key = secret.map(|secret| {
            let key = UnboundKey::new(&CHACHA20_POLY1305, &secret);
            LessSafeKey::new(key.expect("keys of ChaCha20 have 32 bytes"))
        });
        let file = SpooledTempFile::new_in(memory_bytes_max, folder);
        SpooledText {
            file,
            folder: folder.to_owned(),
            partial_chunk: Vec::new(),
            chunk_count: 0,
            key,
        }
    }

    /// Appends `text`.
    pub fn push(&mut self, text: impl AsRef<[u8]>) -> Result<()> {
        let mut text = text.as_ref();
        while !text.is_empty() {
            let (fitting, remaining) =
                text.split_at(text.len().min(CHUNK_BYTES - self.partial_chunk.len()));
            self.partial_chunk.extend_from_slice(fitting);
            text = remaining;
            if self.partial_chunk.len() == CHUNK_BYTES {
                let write_result = self.write_chunk();
                write_result
                    .map_err(|error| Error::storage("write results", &self.folder, error))?;
            }
        }
        Ok(())
    }

    /// Moves `partial_chunk` into the file.
    fn write_chunk(&mut self) -> io::Result<()> {
        let number = self.chunk_count;
        self.chunk_count += 1;
        if let Some(key) = &self.key {
            let sealed =
                key.seal_in_place_append_tag(nonce(number), Aad::empty(), &mut self.partial_chunk);
            sealed.map_err(|_| io::Error::other("a piece cannot be encrypted"))?;
        }
        self.file.write_all(&self.partial_chunk)?;
        self.partial_chunk.clear();
        Ok(())
    }

    /// Reads the next chunk, which has this number.
    fn read_chunk(&mut self, number: u64) -> io::Result<Vec<u8>> {
        let tag_bytes = self.key.as_ref().map_or(0, |key| key.algorithm().tag_len());
        let mut chunk = Vec::new();
        Read::take(&mut self.file, (CHUNK_BYTES + tag_bytes) as u64).read_to_end(&mut chunk)?;
        if let Some(key) = &self.key {
            let opened = key.open_in_place(nonce(number), Aad::empty(), &mut chunk);
            let length = opened.map_err(|_| io::Error::other("the file is damaged"))?.len();
            chunk.truncate(length);
        }
        Ok(chunk)
    }

    /// Returns the whole text in chunks.
    pub fn into_chunks(mut self) -> Result<impl Iterator<Item = Result<Vec<u8>>>> {
        self.finish_writing()
            .map_err(|error| Error::storage("write results", &self.folder, error))?;
        Ok((0..self.chunk_count).map(move |number| {
            let chunk = self.read_chunk(number);
            chunk.map_err(|error| Error::storage("read results", &self.folder, error))
        }))
    }

    /// Prepares the complete text for reading.
    fn finish_writing(&mut self) -> io::Result<()> {
        if !self.partial_chunk.is_empty() {
            self.write_chunk()?;
        }
        self.partial_chunk = Vec::new();
        self.spill_to_file()?;
        self.file.rewind()
    }

    /// Moves a text that will be streamed into its file. Otherwise the memory of many slow clients would add up.
    fn spill_to_file(&mut self) -> io::Result<()> {
        if self.file.stream_position()? > BUFFERED_BYTES_MAX as u64
            && let Err(error) = self.file.roll()
        {
            // The text remains in memory then.
            tracing::debug!(%error, "results cannot be moved into a file");
        }
        Ok(())
    }
}

fn nonce(chunk_number: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[..8].copy_from_slice(&chunk_number.to_le_bytes());
    Nonce::assume_unique_for_key(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_read_back_from_memory_and_from_a_file() {
        let folder = tempfile::tempdir().unwrap();
        let secret = Some([7; 32]);
        for (memory_bytes_max, secret) in
            [(usize::MAX, None), (100, None), (usize::MAX, secret), (100, secret)]
        {
            let mut spool = SpooledText::with_memory_limit(memory_bytes_max, folder.path(), secret);
            let texts: Vec<String> = (0..100_000).map(|number| format!("{number},")).collect();
            texts.iter().for_each(|text| spool.push(text).unwrap());
            assert_eq!(spool.file.is_rolled(), memory_bytes_max == 100);
            let chunks: Result<Vec<Vec<u8>>> = spool.into_chunks().unwrap().collect();
            let chunks = chunks.unwrap();
            assert!(chunks.len() > 1);
            assert!(chunks.concat() == texts.concat().into_bytes());
        }
    }

    #[test]
    fn a_text_that_will_be_streamed_needs_no_memory() {
        let folder = tempfile::tempdir().unwrap();
        let long = "x".repeat(BUFFERED_BYTES_MAX + 1);
        let missing = folder.path().join("none");
        // Without a folder for the file, the text remains in memory.
        for (path, is_in_file) in [(folder.path(), true), (missing.as_path(), false)] {
            let mut spool = SpooledText::with_memory_limit(BATCH_BYTES_MAX, path, None);
            spool.push(&long).unwrap();
            assert!(!spool.file.is_rolled());
            spool.finish_writing().unwrap();
            assert_eq!(spool.file.is_rolled(), is_in_file);
            let chunks = (0..spool.chunk_count).map(|number| spool.read_chunk(number).unwrap());
            assert!(chunks.collect::<Vec<_>>().concat() == long.as_bytes());
        }
    }

    #[test]
    fn the_file_of_an_encrypted_text_does_not_show_it() {
        let folder = tempfile::tempdir().unwrap();
        for secret in [None, Some([7; 32])] {
            let mut spool = SpooledText::with_memory_limit(0, folder.path(), secret);
            // The text ends exactly with its second chunk.
            spool.push("personal".repeat(CHUNK_BYTES / 4)).unwrap();
            spool.finish_writing().unwrap();
            assert!(spool.file.is_rolled() && spool.chunk_count == 2);
            let mut stored = Vec::new();
            spool.file.read_to_end(&mut stored).unwrap();
            assert_eq!(stored.windows(8).any(|it| it == b"personal"), secret.is_none());
            // Equal chunks differ, because each has its own nonce.
            let (first, second) = stored.split_at(stored.len() / 2);
            assert_eq!(first == second, secret.is_none());
        }
    }
}
