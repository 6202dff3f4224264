//! The spelling of paths, and the field names that a path can mean.
//!
//! A dot separates two names, or is a part of one. The interpretations of a path are tried in this order:
//!
//! 1. The text as it is written. Shorter names come first, so the first reading has no dot in any name.
//! 2. If a backslash protects a character: the text without such backslashes. A protected dot is always a part of a name.
//!
//! The names of a document decide which interpretations are followed, so a search visits each field at most once per
//! route.

/// The characters that a backslash protects. Before any other character, a backslash is a part of the name.
pub(crate) const ESCAPABLE: [char; 6] = ['.', '$', '\\', ',', '-', ' '];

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
    pub fn of(path: &str) -> Option<Self> {
        if !path.contains('\\') {
            return None;
        }
        let mut text = String::with_capacity(path.len());
        let mut dots = Vec::new();
        let mut characters = path.chars().peekable();
        while let Some(character) = characters.next() {
            let escaped = characters.next_if(|next| character == '\\' && ESCAPABLE.contains(next));
            dots.extend((escaped == Some('.')).then_some(text.len()));
            text.push(escaped.unwrap_or(character));
        }
        let escaped_dots = dots.into_iter().map(|at| text.len() - at).collect();
        (text.len() < path.len()).then_some(Unescaped { text, protected_dots: escaped_dots })
    }

    /// The route from the top of a document.
    pub fn route(&self) -> Route<'_> {
        Route { text: &self.text, escaped_dots: &self.protected_dots, has_dotted_names: true }
    }
}

/// The part of a path that is left at some object of a document.
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub struct Route<'p> {
    text: &'p str,
    escaped_dots: &'p [usize],
    has_dotted_names: bool,
}

impl<'p> Route<'p> {
    /// The route in which every character stands for itself.
    #[inline]
    pub fn as_written(text: &'p str) -> Self {
        Route { text, escaped_dots: &[], has_dotted_names: true }
    }

    /// The route in which every dot separates two names.
    pub fn cut_at_every_dot(text: &'p str) -> Self {
        Route { has_dotted_names: false, ..Route::as_written(text) }
    }

    /// The text, which is also the longest name that can come next.
    #[inline]
    pub fn text(self) -> &'p str {
        self.text
    }

    /// The names that can come next, shortest first, each with the route after it. The last one ends the route.
    #[inline]
    pub fn steps(self) -> impl Iterator<Item = (&'p str, Option<Route<'p>>)> {
        let mut next = Some(0);
        std::iter::from_fn(move || {
            let Some(at) = (next.take()?..self.text.len()).find(|at| self.is_separator(*at)) else {
                return Some((self.text, None));
            };
            next = self.has_dotted_names.then_some(at + 1);
            Some((&self.text[..at], Some(self.after_dot(at))))
        })
    }

    /// The route inside the field `name`, if it is one of the [steps](Route::steps) before the last one.
    #[inline]
    pub fn inside(self, name: &[u8]) -> Option<Route<'p>> {
        let is_step = self.is_separator(name.len()) && self.text.as_bytes().starts_with(name);
        (is_step && self.allows(name)).then(|| self.after_dot(name.len()))
    }

    /// Whether `name` is the last one of the [steps](Route::steps).
    #[inline]
    pub fn ends_at(self, name: &[u8]) -> bool {
        name == self.text.as_bytes() && self.allows(name)
    }

    /// The names of the first reading.
    pub fn names(self) -> impl Iterator<Item = &'p str> + Clone {
        let first = |route: Route<'p>| route.steps().next();
        std::iter::successors(first(self), move |(_, rest)| rest.and_then(first))
            .map(|(name, _)| name)
    }

    #[inline]
    pub(super) fn allows(self, name: &[u8]) -> bool {
        self.has_dotted_names || !name.contains(&b'.')
    }

    #[inline]
    fn is_separator(self, at: usize) -> bool {
        self.text.as_bytes().get(at) == Some(&b'.')
            && !self.escaped_dots.contains(&(self.text.len() - at))
    }

    #[inline]
    fn after_dot(self, at: usize) -> Route<'p> {
        Route { text: &self.text[at + 1..], ..self }
    }
}
