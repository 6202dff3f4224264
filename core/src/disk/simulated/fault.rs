//! Fault injection. Operations are numbered from zero in order, so that a test can select one and a
//! second run meets the same one.

use std::io;
use std::path::PathBuf;

/// A simulated fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// This operation fails and changes nothing. The next one succeeds.
    Once(io::ErrorKind),
    /// This operation and all later counted ones fail. Uncounted reads still succeed.
    Permanent(io::ErrorKind),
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
pub enum DiskOpKind {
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
pub struct DiskOp {
    /// Its number, starting at zero.
    pub index: u64,
    /// Its kind.
    pub kind: DiskOpKind,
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
pub(super) enum FaultAction {
    Proceed,
    /// Store half of the bytes and fail.
    WriteHalf,
    /// Discard the pending changes and fail.
    LosePending,
}

/// Counts the operations and injects the faults. The mutex of the disk's state guards it.
#[derive(Default)]
pub(super) struct FaultInjector {
    pub op_count: u64,
    pub count_reads: bool,
    /// The number of the operation at which the power fails.
    pub crash_at: Option<u64>,
    /// Each fault, with the number of the operation at which it is due.
    pub faults: Vec<(u64, DiskFault)>,
    pub is_full: bool,
    /// The operations that have succeeded. `None` unless a trace is recorded.
    pub trace: Option<Vec<DiskOp>>,
    has_crashed: bool,
}

impl FaultInjector {
    /// Returns an error after a power loss.
    pub fn check_powered(&self) -> io::Result<()> {
        if self.has_crashed { Err(power_loss()) } else { Ok(()) }
    }

    /// Counts an operation and applies due faults. `grows` is true if the operation needs space.
    pub fn admit(&mut self, kind: DiskOpKind, grows: bool) -> io::Result<FaultAction> {
        let index = self.op_count;
        self.has_crashed |= self.crash_at.is_some_and(|op_index| index >= op_index);
        self.check_powered()?;
        self.op_count += 1;
        let mut position = 0;
        while let Some(&(op_index, fault)) = self.faults.get(position) {
            if op_index <= index
                && let Some(result) = self.apply_fault(position, op_index, fault, kind)
            {
                return result;
            }
            position += 1;
        }
        if self.is_full && grows {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "simulated full disk"));
        }
        Ok(FaultAction::Proceed)
    }

    /// Applies `fault`, which is due, to the operation that was just counted. Returns `None` if it
    /// has no effect on this operation.
    fn apply_fault(
        &mut self,
        position: usize,
        op_index: u64,
        fault: DiskFault,
        kind: DiskOpKind,
    ) -> Option<io::Result<FaultAction>> {
        let action = match fault {
            DiskFault::Permanent(kind) => return Some(Err(failure(kind))),
            DiskFault::NoSpace => {
                self.is_full = true;
                return None;
            }
            DiskFault::Once(kind) if op_index + 1 == self.op_count => Err(failure(kind)),
            DiskFault::ShortWrite if kind == DiskOpKind::Write => Ok(FaultAction::WriteHalf),
            DiskFault::SyncErrorThenClean
                if matches!(kind, DiskOpKind::SyncData | DiskOpKind::SyncDir) =>
            {
                Ok(FaultAction::LosePending)
            }
            _ => return None,
        };
        self.faults.remove(position);
        Some(action)
    }
}

/// The error of every call after a power loss.
pub(super) fn power_loss() -> io::Error {
    io::Error::other("simulated power loss")
}

fn failure(kind: io::ErrorKind) -> io::Error {
    io::Error::new(kind, "simulated fault")
}
