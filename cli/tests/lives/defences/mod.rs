//! The defences of docs/concepts/detection.md, and the rule by which the model judges each of them.
//!
//! A defence must accept a log that continues the one that it has seen, and must refuse one that lacks a record which it has
//! seen. After a refusal, its owner follows the advice in the message, and that must end the alarm.

mod auditor;
mod checkpoints;
mod monitor;
mod published;
mod witness;

use std::collections::BTreeMap;

use blockdb::Code;
use blockdb::internals::host::simulated::SeededRng;

use crate::life::Life;
use crate::model::{History, Model};
use crate::outcome::{Outcome, require};
use crate::sites::{Site, Way};

/// One party that remembers logs.
pub trait Defence {
    fn name(&self) -> &'static str;
    /// Examines logs, and remembers those that it accepts.
    fn look(&mut self, shown: &Shown<'_>) -> Outcome<Refusals>;
}

/// The messages of a defence, by the names of the collections that it has refused.
pub type Refusals = BTreeMap<String, String>;

/// The name in [`Refusals`] for the logs of the database itself, such as `_system`.
const RESERVED: &str = "_";

/// A database that is shown to a defence.
pub struct Shown<'a> {
    pub site: &'a dyn Site,
    /// The collections to examine.
    pub names: &'a [String],
    /// The file of verifier keys of the defence's owner.
    pub keys: &'a str,
    /// The true content. `None` for the database of a cheater, which the life does not continue.
    pub model: Option<&'a Model>,
    /// Whether a restore can have lost something since the last look.
    pub follows_loss: bool,
    /// The true time.
    pub now_us: i64,
}

/// A defence, and what the model knows about it.
pub struct Watch {
    defence: Box<dyn Defence>,
    /// The lines with which its owner has accepted other histories.
    accepted: String,
    /// The history of each name that it has accepted last, and the number of losses before that.
    seen: BTreeMap<String, (History, u64)>,
    losses: u64,
}

impl Shown<'_> {
    /// Runs `look` for each collection. The error `integrity_violation` is a refusal.
    fn each(
        &self,
        mut look: impl FnMut(&str) -> Outcome<blockdb::Result<()>>,
    ) -> Outcome<Refusals> {
        let mut refusals = Refusals::new();
        for name in self.names {
            match look(name)? {
                Err(error) if error.code() == Code::IntegrityViolation => {
                    refusals.insert(name.clone(), error.detail().to_owned());
                }
                looked => looked?,
            }
        }
        Ok(refusals)
    }
}

/// The defences of one life. Witness and monitor take the most time, so fewer lives have them.
pub fn choose(way: Way, dice: &mut SeededRng) -> Outcome<Vec<Watch>> {
    let mut defences: Vec<Box<dyn Defence>> = Vec::new();
    if dice.chance(1, 2) {
        defences.push(Box::new(auditor::Auditor::default()));
    }
    if dice.chance(1, 3) {
        defences.push(Box::new(checkpoints::Checkpoints::default()));
    }
    if dice.chance(1, 3) {
        defences.push(Box::new(published::Publisher::new()?));
    }
    if dice.chance(1, 4) {
        defences.push(Box::new(witness::Cosigner::new(dice.next_u64())?));
    }
    if way == Way::Server {
        defences.push(Box::new(monitor::Monitor::new(dice.chance(1, 2))?));
    }
    let accepted = String::new;
    let seen = BTreeMap::new;
    let watch = |defence| Watch { defence, accepted: accepted(), seen: seen(), losses: 0 };
    Ok(defences.into_iter().map(watch).collect())
}

pub fn look_all(life: &mut Life) -> Outcome {
    (0..life.watches.len()).try_for_each(|at| look(life, at))
}

/// Shows the honest database to one defence.
pub fn look(life: &mut Life, at: usize) -> Outcome {
    let who = life.watches[at].defence.name();
    life.note(format!("{who} looks"));
    let follows_loss = life.watches[at].losses != life.losses;
    let refusals = show(life, at)?;
    let watch = &mut life.watches[at];
    if let Some(why) = refusals.get(RESERVED) {
        require!(follows_loss, "a false alarm of {who}: {why}");
        watch.accepted += &advised_lines(why)?;
    }
    for (name, log) in &life.model.logs {
        let seen = watch.seen.insert(name.clone(), (log.history(), life.losses));
        let is_contained = seen.as_ref().is_none_or(|(seen, _)| log.history().contains(seen));
        // A restore can also lose leaves that are not records. The model does not know these.
        let may_differ = !is_contained || seen.is_some_and(|(_, losses)| losses != life.losses);
        match refusals.get(name) {
            None => require!(is_contained, "{who} accepts another history of {name}"),
            Some(why) => {
                require!(may_differ, "a false alarm of {who} about {name}: {why}");
                watch.accepted += &advised_lines(why)?;
            }
        }
    }
    if refusals.is_empty() {
        life.count(who);
        return Ok(());
    }
    life.note(format!("{who} refuses {:?}, and its owner accepts them", refusals.keys()));
    life.count("another history accepted");
    let refusals = show(life, at)?;
    require!(refusals.is_empty(), "the advice of {who} has not helped: {refusals:?}");
    Ok(())
}

fn show(life: &mut Life, at: usize) -> Outcome<Refusals> {
    let watch = &mut life.watches[at];
    let names = life.model.logs.keys().cloned();
    watch.defence.look(&Shown {
        site: &*life.site,
        names: &names.collect::<Vec<_>>(),
        keys: &format!("{}\n{}", life.keys, watch.accepted),
        model: Some(&life.model),
        follows_loss: std::mem::replace(&mut watch.losses, life.losses) != life.losses,
        now_us: life.now_us,
    })
}

/// The lines `accept ORIGIN` in a message.
fn advised_lines(message: &str) -> Outcome<String> {
    let is_end = |letter: char| letter.is_whitespace() || "`\"'\\,;".contains(letter);
    let words = message.split("accept ").skip(1).filter_map(|rest| rest.split(is_end).next());
    let origins = words.filter(|word| word.contains('/'));
    let lines: String = origins.flat_map(|origin| ["accept ", origin, "\n"]).collect();
    require!(!lines.is_empty(), "the message names no next step: {message}");
    Ok(lines)
}

/// Shows a cheater's database to all defences. Each has seen a record of `name` that this database lacks.
pub fn notice(life: &mut Life, site: &dyn Site, name: &str) -> Outcome {
    for watch in &mut life.watches {
        let names = &[name.to_owned()];
        let keys = &format!("{}\n{}", life.keys, watch.accepted);
        let shown =
            Shown { site, names, keys, model: None, follows_loss: false, now_us: life.now_us };
        let refusals = watch.defence.look(&shown)?;
        let who = watch.defence.name();
        require!(refusals.contains_key(name), "{who} does not notice the second history of {name}");
    }
    Ok(())
}
