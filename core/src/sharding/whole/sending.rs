//! The calls of a direct backup (`backup/direct`). Blocks go from the leader of each group to the bucket.
//! Only the names of their objects return to the node that makes the backup.

use std::sync::Arc;
use std::time::Duration;

use crate::backup::direct::Bucket;
use crate::backup::direct::objects::Packer;
use crate::backup::direct::part::{self, Delivery, Examined, Gap, Growth};
use crate::backup::direct::run::Leaders;
use crate::backup::original::Originals;
use crate::error::{Code, Error, Result};
use crate::sharding::messages::calls::{Call, CallContext, messages};
use crate::sharding::messages::hub::{Hub, LEADER_WITHIN, is_unknown};

messages! {
    /// Compares logs with their states in the last backup.
    struct CompareLogs { growths: Vec<Growth>, }
    /// Stores pieces for the first gaps in the bucket at `address`. Also returns why the bucket did not answer. As an
    /// error, this would look like a lost leader.
    struct SendPieces { address: String, packer: Packer, gaps: Vec<Gap>, }
    /// The same with copies of archived segments instead of references.
    struct SendCopies { pieces: SendPieces, }
}

impl Call for CompareLogs {
    type Reply = Vec<Examined>;

    fn answer(&self, at: &CallContext<'_>) -> Result<Self::Reply> {
        self.growths.iter().map(|growth| part::examine(at.shard(), growth)).collect()
    }
}

impl Call for SendPieces {
    type Reply = (Delivery, Option<String>);
    /// Each request to the bucket has its own limit, and is repeated.
    const WITHIN: Duration = Duration::from_secs(600);

    fn answer(&self, at: &CallContext<'_>) -> Result<Self::Reply> {
        self.send(at, false)
    }
}

impl Call for SendCopies {
    type Reply = <SendPieces as Call>::Reply;
    const WITHIN: Duration = SendPieces::WITHIN;

    fn answer(&self, at: &CallContext<'_>) -> Result<Self::Reply> {
        self.pieces.send(at, true)
    }
}

impl SendPieces {
    fn send(&self, at: &CallContext<'_>, copies: bool) -> Result<<Self as Call>::Reply> {
        let on_node = |error: Error| error.note(format!("on node {}", at.hub.node));
        let stored = at.hub.links.open_bucket(&self.address).map_err(on_node).and_then(|bucket| {
            let (delivery, objects) =
                part::pack(at.shard(), &self.packer, &self.gaps, copies.then_some(&*bucket))?;
            bucket.put(objects).map(|()| delivery).map_err(on_node)
        });
        match stored {
            Ok(delivery) => Ok((delivery, None)),
            Err(error) if is_unknown(&error) => {
                Ok((Delivery::default(), Some(error.detail().to_owned())))
            }
            Err(error) => Err(error),
        }
    }
}

/// Adds advice to the error of a leader that does not know these calls.
fn explain(group: u32, error: Error) -> Error {
    match error.code() {
        Code::Unsupported => error.note(format!(
            "set backup.copy until all nodes of group {group} run a version that sends backups without a local copy"
        )),
        _ => error,
    }
}

impl Leaders for Arc<Hub> {
    fn cut(&self, without: &[u32]) -> Result<Originals> {
        self.end_blocks(without)
    }

    fn examine(&self, group: u32, growths: Vec<Growth>) -> Result<Vec<Examined>> {
        self.call(group, &CompareLogs { growths }).map_err(|error| explain(group, error))
    }

    fn send(
        &self,
        bucket: &dyn Bucket,
        packer: &Packer,
        refers: bool,
        gaps: Vec<(u32, Vec<Gap>)>,
    ) -> Vec<Result<Delivery>> {
        let groups: Vec<u32> = gaps.iter().map(|(group, _)| *group).collect();
        let calls = gaps.into_iter().map(|(group, gaps)| {
            let address = bucket.address().to_owned();
            (group, SendPieces { address, packer: packer.clone(), gaps })
        });
        let answers = match refers {
            true => self.call_each(calls.collect(), LEADER_WITHIN),
            false => self.call_each(
                calls.map(|(group, pieces)| (group, SendCopies { pieces })).collect(),
                LEADER_WITHIN,
            ),
        };
        let answers = answers.into_iter().zip(groups);
        let delivery = |(answer, group): (Result<(Delivery, Option<String>)>, u32)| match answer {
            Ok((delivery, None)) => Ok(delivery),
            Ok((_, Some(outage))) => Err(Error::new(Code::Unavailable, outage)),
            Err(error) => Err(explain(group, error)),
        };
        answers.map(delivery).collect()
    }
}
