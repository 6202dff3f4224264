//! The steps of a life, by feature. A new feature adds a file with its `STEPS`, and its name to the list below.

use blockdb::internals::host::simulated::SeededRng;

use crate::life::Life;
use crate::outcome::Outcome;
use crate::sites::Way;

/// Declares the modules of the features, and lists their steps.
macro_rules! features {
    ($($name:ident),+ $(,)?) => {
        $(pub mod $name;)+
        const FEATURES: &[&[Step]] = &[$($name::STEPS),+];
    };
}

features!(
    records,
    archive,
    access,
    answers,
    audits,
    backups,
    cheats,
    clocks,
    collections,
    encryption,
    erasing,
    keys,
    restarts,
    rules,
    scrubs,
    moments,
    settings,
    imports,
    periods,
);

/// The number of features in [`Plan::Pinned`](crate::life::Plan::Pinned). New ones come after these.
pub const PINNED_FEATURES: usize = 14;

/// One event in a life. It acts on the database, and changes the model in the same way.
pub struct Step {
    pub name: &'static str,
    /// How often it is chosen, compared with other steps.
    pub weight: usize,
    pub ways: &'static [Way],
    pub is_possible: fn(&Life) -> bool,
    pub play: fn(&mut Life) -> Outcome,
}

impl Step {
    /// A step that is always possible, in each way.
    const fn new(name: &'static str, weight: usize, play: fn(&mut Life) -> Outcome) -> Step {
        let ways = &[Way::Embedded, Way::Server, Way::Cluster];
        Step { name, weight, ways, is_possible: |_| true, play }
    }

    const fn when(self, is_possible: fn(&Life) -> bool) -> Step {
        Step { is_possible, ..self }
    }

    const fn not_in_cluster(self) -> Step {
        Step { ways: &[Way::Embedded, Way::Server], ..self }
    }

    const fn only_in_cluster(self) -> Step {
        Step { ways: &[Way::Cluster], ..self }
    }
}

/// All steps that are possible in a way.
pub fn all(way: Way) -> impl Iterator<Item = &'static Step> {
    FEATURES.iter().copied().flatten().filter(move |step| step.ways.contains(&way))
}

/// The steps of one life: those of the first two features, and of about half of the others. With fewer features in a life, each
/// pair of them meets more often (Groce and others, "Swarm testing", ISSTA 2012).
pub fn choose(way: Way, features_max: usize, dice: &mut SeededRng) -> Vec<&'static Step> {
    let features = FEATURES
        .iter()
        .take(features_max)
        .enumerate()
        .filter(|(at, _)| *at < 2 || dice.chance(3, 5));
    features.flat_map(|(_, steps)| *steps).filter(|step| step.ways.contains(&way)).collect()
}
