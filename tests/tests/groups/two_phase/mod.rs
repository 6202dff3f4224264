//! The steps of two-phase commit, called directly on shards. The tests can so send steps that a correct coordinator
//! never sends, and cut the power at each disk operation, which the simulated cluster cannot.

mod crashes;
mod node;
mod participant;
mod readers;

use blockdb::Durability;
use blockdb_tests::simulation::{SimMachine, tiny_tuning};

/// Accounts on each shard.
const ACCOUNTS_PER_SHARD: u64 = 4;
/// Initial balance of each account.
const INITIAL_BALANCE: i64 = 1_000;

fn new_machine(seed: u64) -> SimMachine {
    SimMachine::new(tiny_tuning(), Durability::Sync, seed)
}
