//! A few equal documents do not show whether a file is a copy, was edited, or only begins like another one. The files
//! next to it decide then. In doubt a document is stored twice, which is better than not at all.

use std::path::{Path, PathBuf};

use blockdb::Result;

use super::contents::Content;
use crate::files;
use crate::import::inputs::Inputs;
use crate::import::parse::Parse;
use crate::import::pass::Pass;

/// Different files can begin with this many equal documents, such as the regular payments in statements.
const CHANCE_DOCUMENTS_MAX: u64 = 3;

/// The files next to an input.
pub struct Neighbours<'a> {
    pub inputs: &'a Inputs,
    pub parse: &'a Parse,
    /// The complete path of the input.
    pub path: &'a Path,
}

impl Neighbours<'_> {
    /// Whether the input only happens to begin with `shared` documents of `content`: they are few, and the file of the
    /// content is still there, with an unrelated name. `is_equal` is whether neither has further documents.
    pub fn is_chance(&self, content: &Content, shared: u64, is_equal: bool) -> bool {
        let mut paths = content.paths.iter().map(Path::new);
        shared <= (if is_equal { 1 } else { CHANCE_DOCUMENTS_MAX })
            && !paths.clone().any(|path| extends(path, self.path) || extends(self.path, path))
            && paths.any(|path| self.continues(path, content) == Some(false))
    }

    /// Whether another file has all of `content`, which the input had before.
    pub fn is_rotated(&self, content: &Content) -> bool {
        let inputs = (0..self.inputs.len()).map(|file| &self.inputs.source(file).name);
        // Without a list of the folder, the input counts as changed, and the caller reports this.
        let folder = self.path.parent().and_then(|folder| files::list(folder).ok());
        let renamed = folder.into_iter().flatten().filter(|path| extends(path, self.path));
        let mut paths = renamed.chain(content.paths.iter().chain(inputs).map(PathBuf::from));
        paths.any(|path| path != self.path && self.continues(&path, content).is_some())
    }

    /// Whether a file has more documents after those of `content`. `None` if it lacks them, or cannot be read.
    fn continues(&self, path: &Path, content: &Content) -> Option<bool> {
        let compare = || -> Result<Option<bool>> {
            let mut pass = Pass::new(self.inputs.open_other(path)?, self.parse)?;
            pass.skip_to(content.sent.documents)?;
            let has_content = pass.position.is_at(content.sent);
            Ok(has_content.then_some(pass.read()?.is_some_and(|(_, parsed)| parsed.is_ok())))
        };
        if path.is_file() { compare().ok().flatten() } else { None }
    }
}

/// Whether `path` is `other`, or has a further ending, as `app.log.1.gz` has after `app.log`.
fn extends(path: &Path, other: &Path) -> bool {
    let rest =
        path.as_os_str().as_encoded_bytes().strip_prefix(other.as_os_str().as_encoded_bytes());
    rest.is_some_and(|rest| rest.first().is_none_or(u8::is_ascii_punctuation))
}
