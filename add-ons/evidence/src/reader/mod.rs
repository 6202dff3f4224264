//! Reads an evidence file and checks its proofs. `bindings/web` compiles this folder again for browsers, so it uses only
//! the engine's modules `error`, `proof` and `text`.

pub mod assessing;
pub mod completeness;
pub mod file;
pub mod proofs;
