//! The steps of a life (one simulated history of a database), by feature. A new feature adds a file with its
//! `STEPS`, and its name to the list below.

use blockdb::internals::host::simulated::SeededRng;

use crate::check_result::CheckResult;
use crate::deployments::Deployment;
use crate::life::LifeSimulation;

/// Declares the modules of the features, and lists their steps.
macro_rules! features {
    ($($name:ident),+ $(,)?) => {
        $(pub mod $name;)+
        const FEATURES: &[&[Step]] = &[$($name::STEPS),+];
    };
}

// New features come last, so that pinned lives keep their steps.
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
    columns,
);

/// One event in a life. It acts on the database, and changes the model in the same way.
pub struct Step {
    pub name: &'static str,
    /// How often it is chosen, compared with other steps.
    pub weight: usize,
    pub deployments: &'static [Deployment],
    pub is_possible: fn(&LifeSimulation) -> bool,
    pub run: fn(&mut LifeSimulation) -> CheckResult,
}

impl Step {
    /// A step that is always possible, in each deployment.
    const fn new(
        name: &'static str,
        weight: usize,
        run: fn(&mut LifeSimulation) -> CheckResult,
    ) -> Step {
        let deployments = &[Deployment::Embedded, Deployment::Server, Deployment::Cluster];
        Step { name, weight, deployments, is_possible: |_| true, run }
    }

    const fn possible_if(self, is_possible: fn(&LifeSimulation) -> bool) -> Step {
        Step { is_possible, ..self }
    }

    const fn not_in_cluster(self) -> Step {
        Step { deployments: &[Deployment::Embedded, Deployment::Server], ..self }
    }

    const fn only_in_cluster(self) -> Step {
        Step { deployments: &[Deployment::Cluster], ..self }
    }
}

/// All steps that are possible in a deployment.
pub fn all_steps(deployment: Deployment) -> impl Iterator<Item = &'static Step> {
    FEATURES.iter().copied().flatten().filter(move |step| step.deployments.contains(&deployment))
}

/// The steps of one life: those of the first two features, and of about half of the others. With fewer features in a life, each
/// pair of them meets more often (Groce and others, "Swarm testing", ISSTA 2012).
pub fn choose_steps(
    deployment: Deployment,
    features_max: usize,
    rng: &mut SeededRng,
) -> Vec<&'static Step> {
    let features = FEATURES
        .iter()
        .take(features_max)
        .enumerate()
        .filter(|(index, _)| *index < 2 || rng.chance(3, 5));
    features
        .flat_map(|(_, steps)| *steps)
        .filter(|step| step.deployments.contains(&deployment))
        .collect()
}
