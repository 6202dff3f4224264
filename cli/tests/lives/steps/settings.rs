//! A step of a life (one simulated history of a database): servers start with fewer settings than their
//! database requires.

use blockdb_server::Config;
use blockdb_server::config::protection::Protection;

use super::Step;
use crate::check_result::{CheckResult, ensure};
use crate::deployments::{Bucket, Deployment, Machine, SingleNode, StopMode};
use crate::life::LifeSimulation;

pub const STEPS: &[Step] = &[Step {
    deployments: &[Deployment::Server],
    ..Step::new("a start with fewer settings", 2, forget_settings)
}];

/// A copy of the database gets tokens. It demands them after any kind of restart, until they are given up.
fn forget_settings(life: &mut LifeSimulation) -> CheckResult {
    let mut machine = life.leader_machine().with_disk_snapshot();
    machine.bucket =
        machine.bucket.map(|bucket| Bucket::with_content_for_restore(bucket.content()));
    let mut config = Config::default();
    config.auth.required = true;
    serve_and_fetch(life, &mut machine, config, "/health/ready")?;

    let response = serve_and_fetch(life, &mut machine, Config::default(), "/v1/collections")?;
    ensure!(response.contains(" 401 "), "a client needs no token: {response}");
    let mut config = Config::default();
    config.server.give_up = vec![Protection::Tokens];
    for config in [config, Config::default()] {
        let health = serve_and_fetch(life, &mut machine, config, "/health/ready")?;
        ensure!(
            health.contains("\"version\"") && !health.contains("\"protection\""),
            "a false alarm after the tokens were given up: {health}"
        );
    }
    Ok(())
}

fn serve_and_fetch(
    life: &mut LifeSimulation,
    machine: &mut Machine,
    config: Config,
    path: &str,
) -> CheckResult<String> {
    let stop_mode = if life.rng.chance(1, 2) { StopMode::Close } else { StopMode::Kill };
    SingleNode::serve_and_fetch(machine, config, path, stop_mode)
}
