//! Starts servers with fewer settings than their database requires.

use blockdb_server::Config;
use blockdb_server::config::protection::Protection;

use super::Step;
use crate::life::Life;
use crate::outcome::{Outcome, require};
use crate::sites::{Bucket, Ending, Machine, Single, Way};

pub const STEPS: &[Step] = &[Step { ways: &[Way::Server], ..Step::new("a start with fewer settings", 2, forget_settings) }];

/// A copy of the database gets tokens. It misses them after any kind of restart, until they are given up.
fn forget_settings(life: &mut Life) -> Outcome {
    let mut machine = life.machine().snapshot();
    machine.bucket = machine.bucket.map(|bucket| Bucket::inherited(bucket.content()));
    let mut config = Config::default();
    config.auth.required = true;
    serve_once(life, &mut machine, config)?;

    let health = serve_once(life, &mut machine, Config::default())?;
    require!(health.contains("clients need no token"), "the loss of the tokens raises no alert: {health}");
    let mut config = Config::default();
    config.server.give_up = vec![Protection::Tokens];
    for config in [config, Config::default()] {
        let health = serve_once(life, &mut machine, config)?;
        require!(!health.contains("\"protection\""), "a false alarm after the tokens were given up: {health}");
    }
    Ok(())
}

fn serve_once(life: &mut Life, machine: &mut Machine, config: Config) -> Outcome<String> {
    let ending = if life.dice.chance(1, 2) { Ending::Close } else { Ending::Kill };
    Single::serve_once(machine, config, ending)
}
