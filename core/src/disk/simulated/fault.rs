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
    SyncErrorThenDataLoss,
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
    pub rename_target: Option<PathBuf>,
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
    LoseUnsyncedChanges,
}

/// Counts the operations and injects the faults. The mutex of the disk's state guards it.
#[derive(Default)]
pub(super) struct FaultInjector {
    pub op_count: u64,
    pub should_count_reads: bool,
    /// The number of the operation at which the power fails.
    pub crash_op_index: Option<u64>,
    /// Each fault, with the number of the operation at which it is due.
    pub faults: Vec<(u64, DiskFault)>,
    pub is_disk_full: bool,
    /// The operations that have succeeded. `None` unless a trace is recorded.
    pub trace: Option<Vec<DiskOp>>,
    has_crashed: bool,
}

impl FaultInjector {
    /// Returns an error after a power loss.
    pub fn check_powered(&self) -> io::Result<()> {
        if self.has_crashed { Err(power_loss_error()) } else { Ok(()) }
    }

    /// Counts an operation and applies due faults. `needs_space` is true if the operation needs space.
    pub fn begin_operation(
        &mut self,
        kind: DiskOpKind,
        needs_space: bool,
    ) -> io::Result<FaultAction> {
        let current_op_index = self.op_count;
        self.has_crashed |=
            self.crash_op_index.is_some_and(|crash_op_index| current_op_index >= crash_op_index);
        self.check_powered()?;
        self.op_count += 1;
        let mut fault_index = 0;
        while let Some(&(due_op_index, fault)) = self.faults.get(fault_index) {
            if due_op_index <= current_op_index
                && let Some(result) = self.apply_fault(fault_index, due_op_index, fault, kind)
            {
                return result;
            }
            fault_index += 1;
        }
        if self.is_disk_full && needs_space {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "simulated full disk"));
        }
        Ok(FaultAction::Proceed)
    }

    /// Applies `fault`, which is due, to the operation that was just counted. Returns `None` if it
    /// has no effect on this operation.
    fn apply_fault(
        &mut self,
        fault_index: usize,
        due_op_index: u64,
        fault: DiskFault,
        kind: DiskOpKind,
    ) -> Option<io::Result<FaultAction>> {
        let action = match fault {
            DiskFault::Permanent(kind) => return Some(Err(fault_error(kind))),
            DiskFault::NoSpace => {
                self.is_disk_full = true;
                return None;
            }
            DiskFault::Once(kind) if due_op_index + 1 == self.op_count => Err(fault_error(kind)),
            DiskFault::ShortWrite if kind == DiskOpKind::Write => Ok(FaultAction::WriteHalf),
            DiskFault::SyncErrorThenDataLoss
                if matches!(kind, DiskOpKind::SyncData | DiskOpKind::SyncDir) =>
            {
                Ok(FaultAction::LoseUnsyncedChanges)
            }
            _ => return None,
        };
        self.faults.remove(fault_index);
        Some(action)
    }
}

/// The error of every call after a power loss.
pub(super) fn power_loss_error() -> io::Error {
    io::Error::other("simulated power loss")
}

fn fault_error(kind: io::ErrorKind) -> io::Error {
    io::Error::new(kind, "simulated fault")
}
