//! The values of fields as queries and maps see them: their paths, their order, and their *readings*,
//! which convert them to numbers or times. They are here because a verifier needs them without the engine.

#[doc(hidden)]
pub mod decimal;
pub mod order;
pub mod path;
pub mod reached;
pub mod reading;

pub use path::{FieldPath, Target};
pub use reached::PathValues;
pub use reading::Coercion;
