//! Fault injection. Operations are numbered from zero in order, so that a test can select one and a
//! second run meets the same one.

use std::io;
use std::path::PathBuf;

/// A simulated fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// This operation fails and changes nothing. The next one succeeds.
    Once(io::ErrorKind),
    /// This operation and all later counted ones fail. Uncounted reads still succeed.
    ForGood(io::ErrorKind),
    /// The first write from this operation on stores half of its bytes and fails.
    ShortWrite,
    /// From this operation on, everything that needs more space fails with `StorageFull`, until
    /// `clear_faults`.
    NoSpace,
    /// The first sync from this operation on fails once. The system then marks the data as clean:
    /// it remains readable until the crash, but no later sync makes it durable.
    SyncErrorThenClean,
}

/// The kinds of operations. All except `Open`, `Read` and `List` change something.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "each is named like the call it counts")]
pub enum OpKind {
    CreateDir,
    Create,
    Write,
    SetLen,
    SyncData,
    SyncDir,
    Rename,
    Unlink,
    RemoveDir,
    Open,
    Read,
    List,
}

/// A recorded operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Op {
    /// Its number, starting at zero.
    pub index: u64,
    /// Its kind.
    pub kind: OpKind,
    /// The file or folder, as the caller named it.
    pub path: PathBuf,
    /// The new path of a rename.
    pub to: Option<PathBuf>,
    /// The offset of a read or write.
    pub offset: u64,
    /// Number of bytes read or written, or the new length for `SetLen`.
    pub len: u64,
}

/// How to execute an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Go,
    /// Store half of the bytes and fail.
    Half,
    /// Discard the pending changes and fail.
    Lose,
}

/// Counts the operations and injects the faults. The mutex of the disk's state guards it.
#[derive(Default)]
pub(super) struct Gate {
    pub ops: u64,
    pub count_reads: bool,
    /// The number of the operation at which the power fails.
    pub crash_at: Option<u64>,
    /// Each fault, with the number of the operation at which it is due.
    pub faults: Vec<(u64, Fault)>,
    pub full: bool,
    /// The operations that have succeeded. `None` unless a trace is recorded.
    pub trace: Option<Vec<Op>>,
    crashed: bool,
}

impl Gate {
    /// Returns an error after a power loss.
    pub fn alive(&self) -> io::Result<()> {
        if self.crashed { Err(power_loss()) } else { Ok(()) }
    }

    /// Counts an operation and applies due faults. `grows` is true if the operation needs space.
    pub fn admit(&mut self, kind: OpKind, grows: bool) -> io::Result<Verdict> {
        let index = self.ops;
        self.crashed |= self.crash_at.is_some_and(|at| index >= at);
        self.alive()?;
        self.ops += 1;
        let mut position = 0;
        while let Some(&(at, fault)) = self.faults.get(position) {
            if at <= index
                && let Some(result) = self.strike(position, at, fault, kind)
            {
                return result;
            }
            position += 1;
        }
        if self.full && grows {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "simulated full disk"));
        }
        Ok(Verdict::Go)
    }

    /// Applies `fault`, which is due, to the operation that was just counted. Returns `None` if it
    /// has no effect on this operation.
    fn strike(
        &mut self,
        position: usize,
        at: u64,
        fault: Fault,
        kind: OpKind,
    ) -> Option<io::Result<Verdict>> {
        let verdict = match fault {
            Fault::ForGood(kind) => return Some(Err(failure(kind))),
            Fault::NoSpace => {
                self.full = true;
                return None;
            }
            Fault::Once(kind) if at + 1 == self.ops => Err(failure(kind)),
            Fault::ShortWrite if kind == OpKind::Write => Ok(Verdict::Half),
            Fault::SyncErrorThenClean if matches!(kind, OpKind::SyncData | OpKind::SyncDir) => {
                Ok(Verdict::Lose)
            }
            _ => return None,
        };
        self.faults.remove(position);
        Some(verdict)
    }
}

/// The error of every call after a power loss.
pub(super) fn power_loss() -> io::Error {
    io::Error::other("simulated power loss")
}

fn failure(kind: io::ErrorKind) -> io::Error {
    io::Error::new(kind, "simulated fault")
}
