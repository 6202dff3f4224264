//! Holds the results of operations until all of them are executed. Only then is it known whether the request succeeds.
//! They can be larger than the memory of the server, so long results are written to a file.
//! A response whose length must be known first waits here too.
//! A server with a master key encrypts this file with a key that exists only in memory.

use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};

use blockdb::hosting::Database;
use blockdb::hosting::limits::BATCH_BYTES_MAX;
use blockdb::{Error, Result};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use tempfile::SpooledTempFile;

use super::stream::TEXT_BYTES_MAX;

/// The text is written and read in chunks of this size.
const PIECE_BYTES: usize = 256 << 10;

/// A text of any length. A long text is in a file without a name, which the system deletes when it is closed.
#[derive(Debug)]
pub struct Spool {
    file: SpooledTempFile,
    folder: PathBuf,
    /// The end of the text, which is shorter than a chunk.
    rest: Vec<u8>,
    /// The number of chunks in `file`.
    pieces: u64,
    /// Encrypts each chunk. It is used for this text only, so the number of a chunk can be its nonce.
    key: Option<LessSafeKey>,
}

impl Spool {
    /// Creates an empty text. Its file is in the folder of the database. Without a folder, the text remains in memory.
    pub fn new(database: &Database) -> Self {
        Spool::of(database, BATCH_BYTES_MAX)
    }

    /// Like [`Spool::new`], for a text that is known to be long. It needs no memory.
    pub fn for_stream(database: &Database) -> Self {
        Spool::of(database, 0)
    }

    fn of(database: &Database, bytes_max: usize) -> Self {
        let bytes_max = if database.status().is_in_memory { usize::MAX } else { bytes_max };
        let secret = database.host().vfs.encryption().map(|_| database.host().random.array());
        Spool::with_memory(bytes_max, database.dir(), secret)
    }

    fn with_memory(bytes_max: usize, folder: &Path, secret: Option<[u8; 32]>) -> Self {
        let key = secret.map(|secret| {
            let key = UnboundKey::new(&CHACHA20_POLY1305, &secret);
            LessSafeKey::new(key.expect("keys of ChaCha20 have 32 bytes"))
        });
        let file = SpooledTempFile::new_in(bytes_max, folder);
        Spool { file, folder: folder.to_owned(), rest: Vec::new(), pieces: 0, key }
    }

    /// Appends `text`.
    pub fn push(&mut self, text: impl AsRef<[u8]>) -> Result<()> {
        let mut text = text.as_ref();
        while !text.is_empty() {
            let (fitting, left) = text.split_at(text.len().min(PIECE_BYTES - self.rest.len()));
            self.rest.extend_from_slice(fitting);
            text = left;
            if self.rest.len() == PIECE_BYTES {
                let written = self.write_piece();
                written.map_err(|error| Error::storage("write results", &self.folder, error))?;
            }
        }
        Ok(())
    }

    /// Moves `rest` into the file.
    fn write_piece(&mut self) -> io::Result<()> {
        let number = self.pieces;
        self.pieces += 1;
        if let Some(key) = &self.key {
            let sealed = key.seal_in_place_append_tag(nonce(number), Aad::empty(), &mut self.rest);
            sealed.map_err(|_| io::Error::other("a piece cannot be encrypted"))?;
        }
        self.file.write_all(&self.rest)?;
        self.rest.clear();
        Ok(())
    }

    /// Reads the next chunk, which has this number.
    fn read_piece(&mut self, number: u64) -> io::Result<Vec<u8>> {
        let tag_bytes = self.key.as_ref().map_or(0, |key| key.algorithm().tag_len());
        let mut piece = Vec::new();
        Read::take(&mut self.file, (PIECE_BYTES + tag_bytes) as u64).read_to_end(&mut piece)?;
        if let Some(key) = &self.key {
            let opened = key.open_in_place(nonce(number), Aad::empty(), &mut piece);
            let length = opened.map_err(|_| io::Error::other("the file is damaged"))?.len();
            piece.truncate(length);
        }
        Ok(piece)
    }

    /// Returns the whole text in chunks.
    pub fn into_pieces(mut self) -> Result<impl Iterator<Item = Result<Vec<u8>>>> {
        self.end().map_err(|error| Error::storage("write results", &self.folder, error))?;
        Ok((0..self.pieces).map(move |number| {
            let piece = self.read_piece(number);
            piece.map_err(|error| Error::storage("read results", &self.folder, error))
        }))
    }

    /// Prepares the complete text for reading.
    fn end(&mut self) -> io::Result<()> {
        if !self.rest.is_empty() {
            self.write_piece()?;
        }
        self.rest = Vec::new();
        self.release_memory()?;
        self.file.rewind()
    }

    /// Moves a text that will be streamed into its file. Otherwise the memory of many slow clients would add up.
    fn release_memory(&mut self) -> io::Result<()> {
        if self.file.stream_position()? > TEXT_BYTES_MAX as u64
            && let Err(error) = self.file.roll()
        {
            // The text remains in memory then.
            tracing::debug!(%error, "results cannot be moved into a file");
        }
        Ok(())
    }
}

fn nonce(piece: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[..8].copy_from_slice(&piece.to_le_bytes());
    Nonce::assume_unique_for_key(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_read_back_from_memory_and_from_a_file() {
        let folder = tempfile::tempdir().unwrap();
        let secret = Some([7; 32]);
        for (bytes_max, secret) in
            [(usize::MAX, None), (100, None), (usize::MAX, secret), (100, secret)]
        {
            let mut spool = Spool::with_memory(bytes_max, folder.path(), secret);
            let texts: Vec<String> = (0..100_000).map(|number| format!("{number},")).collect();
            texts.iter().for_each(|text| spool.push(text).unwrap());
            assert_eq!(spool.file.is_rolled(), bytes_max == 100);
            let pieces: Result<Vec<Vec<u8>>> = spool.into_pieces().unwrap().collect();
            let pieces = pieces.unwrap();
            assert!(pieces.len() > 1);
            assert!(pieces.concat() == texts.concat().into_bytes());
        }
    }

    #[test]
    fn a_text_that_will_be_streamed_needs_no_memory() {
        let folder = tempfile::tempdir().unwrap();
        let long = "x".repeat(TEXT_BYTES_MAX + 1);
        let missing = folder.path().join("none");
        // Without a folder for the file, the text remains in memory.
        for (path, is_in_file) in [(folder.path(), true), (missing.as_path(), false)] {
            let mut spool = Spool::with_memory(BATCH_BYTES_MAX, path, None);
            spool.push(&long).unwrap();
            assert!(!spool.file.is_rolled());
            spool.end().unwrap();
            assert_eq!(spool.file.is_rolled(), is_in_file);
            let pieces = (0..spool.pieces).map(|number| spool.read_piece(number).unwrap());
            assert!(pieces.collect::<Vec<_>>().concat() == long.as_bytes());
        }
    }

    #[test]
    fn the_file_of_an_encrypted_text_does_not_show_it() {
        let folder = tempfile::tempdir().unwrap();
        for secret in [None, Some([7; 32])] {
            let mut spool = Spool::with_memory(0, folder.path(), secret);
            // The text ends exactly with its second chunk.
            spool.push("personal".repeat(PIECE_BYTES / 4)).unwrap();
            spool.end().unwrap();
            assert!(spool.file.is_rolled() && spool.pieces == 2);
            let mut stored = Vec::new();
            spool.file.read_to_end(&mut stored).unwrap();
            assert_eq!(stored.windows(8).any(|it| it == b"personal"), secret.is_none());
            // Equal chunks differ, because each has its own nonce.
            let (first, second) = stored.split_at(stored.len() / 2);
            assert_eq!(first == second, secret.is_none());
        }
    }
}
