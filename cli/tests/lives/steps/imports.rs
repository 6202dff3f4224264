//! Imports change the profile of a collection. No auditor may take this for a change of its rules.

use blockdb::hosting::collections::ImportProfile;

use super::Step;
use crate::life::Life;
use crate::outcome::{Outcome, require};

pub const STEPS: &[Step] = &[Step::new("remember an import", 2, remember).when(Life::has_collection)];

fn remember(life: &mut Life) -> Outcome {
    let name = life.pick_collection();
    let collection = life.db().collection(&name);
    let before = collection.import_profile()?;
    let text = format!(r#"{{"order":["column_{}"]}}"#, life.next_number());
    let next = ImportProfile { text, secret: "the secret".to_owned() };
    collection.swap_import_profile(before.text.clone(), next.clone())?;
    let stale = ImportProfile { text: "{}".to_owned(), ..next.clone() };
    let stored = collection.swap_import_profile(before.text, stale)?;
    require!(stored == next, "the profile of {name} is {stored:?}");
    Ok(())
}
