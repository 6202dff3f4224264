//! Compares the error types of the package for Node with the reasons of the engine.

use blockdb::Reason;

const NODEJS_ERROR_TYPES: &str = include_str!("../../../node/src/errors.ts");

#[test]
fn the_nodejs_types_have_every_reason() {
    for reason in Reason::ALL {
        assert!(NODEJS_ERROR_TYPES.contains(&format!("| '{reason}'")), "errors.ts lacks {reason}");
    }
}
