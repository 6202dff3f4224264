//! A few equal documents do not show whether a file is a copy, was edited, or only begins like another one.
//! The files next to it decide then. In doubt a document is stored twice, which is better than not at all.
//! A *content* is the sequence of documents of one file, as far as earlier imports have read it.

use std::path::{Path, PathBuf};

use blockdb::Result;

use super::contents::FileContent;
use crate::files;
use crate::import::input_pass::InputReader;
use crate::import::inputs::ImportInputs;
use crate::import::parse::ParseOptions;

/// Different files can begin with this many equal documents, such as the regular payments in statements.
const COINCIDENTAL_DOCUMENTS_MAX: u64 = 3;

/// The files next to an input.
pub struct NeighbourFiles<'a> {
    pub inputs: &'a ImportInputs,
    pub parse_options: &'a ParseOptions,
    /// The complete path of the input.
    pub path: &'a Path,
}

impl NeighbourFiles<'_> {
    /// Whether the input only happens to begin with `shared_document_count` documents of `content`: they are few, and the file of the
    /// content is still there, with an unrelated name. `is_equal` is whether neither has further documents.
    pub fn is_coincidence(
        &self,
        content: &FileContent,
        shared_document_count: u64,
        is_equal: bool,
    ) -> bool {
        let mut paths = content.paths.iter().map(Path::new);
        shared_document_count <= (if is_equal { 1 } else { COINCIDENTAL_DOCUMENTS_MAX })
            && !paths.clone().any(|path| {
                is_same_or_suffixed(path, self.path) || is_same_or_suffixed(self.path, path)
            })
            && paths.any(|path| self.has_documents_after(path, content) == Some(false))
    }

    /// Whether another file has all of `content`, which the input had before.
    pub fn is_rotated(&self, content: &FileContent) -> bool {
        let inputs =
            (0..self.inputs.len()).map(|file_index| &self.inputs.source(file_index).canonical_path);
        // Without a list of the folder, the input counts as changed, and the caller reports this.
        let folder = self.path.parent().and_then(|folder| files::list_dir_sorted(folder).ok());
        let renamed =
            folder.into_iter().flatten().filter(|path| is_same_or_suffixed(path, self.path));
        let mut paths = renamed.chain(content.paths.iter().chain(inputs).map(PathBuf::from));
        paths.any(|path| path != self.path && self.has_documents_after(&path, content).is_some())
    }

    /// Whether a file has more documents after those of `content`. `None` if it lacks them, or cannot be read.
    fn has_documents_after(&self, path: &Path, content: &FileContent) -> Option<bool> {
        let compare = || -> Result<Option<bool>> {
            let mut reader =
                InputReader::new(self.inputs.open_for_comparison(path)?, self.parse_options)?;
            // An interrupted import may not have committed its last batch.
            reader.skip_to(content.sent_position.documents)?;
            let has_content = reader.position.has_same_prefix(content.sent_position);
            Ok(has_content.then_some(reader.read()?.is_some_and(|(_, parsed)| parsed.is_ok())))
        };
        if path.is_file() { compare().ok().flatten() } else { None }
    }
}

/// Whether `path` is `other`, or has a further ending, as `app.log.1.gz` has after `app.log`.
fn is_same_or_suffixed(path: &Path, other: &Path) -> bool {
    let rest =
        path.as_os_str().as_encoded_bytes().strip_prefix(other.as_os_str().as_encoded_bytes());
    rest.is_some_and(|rest| rest.first().is_none_or(u8::is_ascii_punctuation))
}
