//! Changes of a document that are stated without the whole document.

mod fields;
mod model;

pub use fields::FieldChanges;
pub use model::ModelChange;
