//! The spelling of paths, and the field names that a path can mean.
//!
//! A dot separates two names, or is a part of one. The interpretations of a path are tried in this order:
//!
//! 1. The text as it is written. Shorter names come first, so the first interpretation has no dot in any
//!    name.
//! 2. If a backslash protects a character: the text without such backslashes. A protected dot is always a
//!    part of a name.
//!
//! The names of a document decide which interpretations are followed, so a search visits each field at most once per
//! route.

/// The characters that a backslash protects. Before any other character, a backslash is a part of the name.
pub(crate) const ESCAPABLE_CHARS: [char; 6] = ['.', '$', '\\', ',', '-', ' '];

/// The text of a path without the backslashes that protect a character.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[doc(hidden)]
pub struct Unescaped {
    text: String,
    /// For each protected dot, its distance from the end of the text in bytes.
    protected_dots: Vec<usize>,
}

impl Unescaped {
    /// Returns `None` if no backslash of `path` protects a character.
    pub fn from_escaped_path(path: &str) -> Option<Self> {
        if !path.contains('\\') {
            return None;
        }
        let mut text = String::with_capacity(path.len());
        let mut escaped_dot_offsets = Vec::new();
        let mut characters = path.chars().peekable();
        while let Some(character) = characters.next() {
            let escaped =
                characters.next_if(|next| character == '\\' && ESCAPABLE_CHARS.contains(next));
            escaped_dot_offsets.extend((escaped == Some('.')).then_some(text.len()));
            text.push(escaped.unwrap_or(character));
        }
        let escaped_dot_distances =
            escaped_dot_offsets.into_iter().map(|offset| text.len() - offset).collect();
        (text.len() < path.len())
            .then_some(Unescaped { text, protected_dots: escaped_dot_distances })
    }

    /// The route from the top of a document.
    pub fn route(&self) -> Route<'_> {
        Route {
            text: &self.text,
            escaped_dot_distances: &self.protected_dots,
            allows_dots_in_names: true,
        }
    }
}

/// The part of a path that is left at some object of a document.
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub struct Route<'p> {
    text: &'p str,
    escaped_dot_distances: &'p [usize],
    allows_dots_in_names: bool,
}

impl<'p> Route<'p> {
    /// The route in which every character stands for itself.
    #[inline]
    pub fn from_literal_path(text: &'p str) -> Self {
        Route { text, escaped_dot_distances: &[], allows_dots_in_names: true }
    }

    /// The route in which every dot separates two names.
    pub fn split_at_every_dot(text: &'p str) -> Self {
        Route { allows_dots_in_names: false, ..Route::from_literal_path(text) }
    }

    /// The text, which is also the longest name that can come next.
    #[inline]
    pub fn text(self) -> &'p str {
        self.text
    }

    /// The names that can come next, shortest first, each with the route after it. The last one ends the route.
    #[inline]
    pub fn next_name_splits(self) -> impl Iterator<Item = (&'p str, Option<Route<'p>>)> {
        let mut next_search_offset = Some(0);
        std::iter::from_fn(move || {
            let Some(offset) = (next_search_offset.take()?..self.text.len())
                .find(|offset| self.is_separator(*offset))
            else {
                return Some((self.text, None));
            };
            next_search_offset = self.allows_dots_in_names.then_some(offset + 1);
            Some((&self.text[..offset], Some(self.after_dot(offset))))
        })
    }

    /// The route inside the field `name`, if it is one of the [steps](Route::next_name_splits) before the last one.
    #[inline]
    pub fn descend_into(self, name: &[u8]) -> Option<Route<'p>> {
        let is_step = self.is_separator(name.len()) && self.text.as_bytes().starts_with(name);
        (is_step && self.allows_name(name)).then(|| self.after_dot(name.len()))
    }

    /// Whether `name` is the last one of the [steps](Route::next_name_splits).
    #[inline]
    pub fn ends_at(self, name: &[u8]) -> bool {
        name == self.text.as_bytes() && self.allows_name(name)
    }

    /// The names of the first interpretation, in which every unescaped dot separates two names.
    pub fn names(self) -> impl Iterator<Item = &'p str> + Clone {
        let first_step = |route: Route<'p>| route.next_name_splits().next();
        std::iter::successors(first_step(self), move |(_, rest)| rest.and_then(first_step))
            .map(|(name, _)| name)
    }

    #[inline]
    pub(super) fn allows_name(self, name: &[u8]) -> bool {
        self.allows_dots_in_names || !name.contains(&b'.')
    }

    #[inline]
    fn is_separator(self, offset: usize) -> bool {
        self.text.as_bytes().get(offset) == Some(&b'.')
            && !self.escaped_dot_distances.contains(&(self.text.len() - offset))
    }

    #[inline]
    fn after_dot(self, offset: usize) -> Route<'p> {
        Route { text: &self.text[offset + 1..], ..self }
    }
}
