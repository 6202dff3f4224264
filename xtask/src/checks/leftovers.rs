//! Finds and ends the processes that a part leaves behind.
//!
//! Each step of a part gets an environment variable whose value names this run and the part. Processes inherit it, also after
//! their parent has ended, and Linux shows it in `/proc`. No process without this value is ever ended.

use std::cell::RefCell;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const VARIABLE: &str = "BLOCKDB_XTASK_PART";
/// Time for the processes that are ending already when their part ends.
pub const GRACE: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

thread_local! {
    /// The value of [`VARIABLE`] for the part that runs on this thread.
    static MARK: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Tags the process of `command` with the part that runs on this thread.
pub fn mark(command: &mut Command) {
    MARK.with_borrow(|mark| command.envs(mark.iter().map(|mark| (VARIABLE, mark))));
}

/// Runs `work`. Returns its result, and describes each of its processes that still ran after `grace` and was then killed.
pub fn after<T>(part: &str, grace: Duration, work: impl FnOnce() -> T) -> (T, Vec<String>) {
    // The system reuses the ids of processes, so the time is part of the value.
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let mark = format!("{part}-{}-{}", std::process::id(), now.as_nanos());
    let outer = MARK.replace(Some(mark.clone()));
    let result = work();
    MARK.set(outer);

    let ended = Instant::now();
    let mut left = marked(&mark);
    while !left.is_empty() && ended.elapsed() < grace {
        std::thread::sleep(POLL_INTERVAL);
        left = marked(&mark);
    }
    (result, left.into_iter().map(kill).collect())
}

/// The ids of the running processes with this tag. Empty on systems without `/proc`.
fn marked(mark: &str) -> Vec<u32> {
    let wanted = format!("{VARIABLE}={mark}");
    // A process that has ended, or that belongs to another user, has no readable environment.
    let has_mark = |id: &u32| {
        let variables = std::fs::read(format!("/proc/{id}/environ")).unwrap_or_default();
        variables.split(|byte| *byte == 0).any(|variable| variable == wanted.as_bytes())
    };
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).filter(has_mark).collect()
}

/// Kills a process, and returns its id, command line and folder. The folder often shows which test started it.
fn kill(id: u32) -> String {
    let words = std::fs::read(format!("/proc/{id}/cmdline")).unwrap_or_default();
    let line = String::from_utf8_lossy(&words).replace('\0', " ");
    let folder = std::fs::read_link(format!("/proc/{id}/cwd")).unwrap_or_default();
    let killed = Command::new("sh").arg("-c").arg(format!("kill -9 {id}")).status();
    let fate = if killed.is_ok_and(|status| status.success()) { "killed" } else { "not killed" };
    format!("process {id} ({fate}): `{}` in {}", line.trim_end(), folder.display())
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use crate::step::Step;
    use std::os::unix::process::ExitStatusExt;

    fn start_sleeper(seconds: &str) -> std::process::Child {
        Step::cargo("sleep", [seconds]).program("sleep").command().unwrap().spawn().unwrap()
    }

    #[test]
    fn a_process_that_outlives_its_part_is_named_and_killed_and_others_are_not() {
        let mut other = start_sleeper("60");
        let (mut own, left) = after("part", Duration::from_millis(200), || {
            let own = start_sleeper("60");
            // The system needs a moment until it shows the environment of a new process.
            let environment = format!("/proc/{}/environ", own.id());
            while !String::from_utf8_lossy(&std::fs::read(&environment).unwrap()).contains("=part-")
            {
                std::thread::yield_now();
            }
            own
        });
        let is_running = other.try_wait().unwrap().is_none();
        other.kill().unwrap();
        other.wait().unwrap();
        assert!(is_running);
        assert_eq!(own.wait().unwrap().signal(), Some(9));
        assert_eq!(left.len(), 1, "{left:?}");
        assert!(left[0].starts_with(&format!("process {} (killed): `sleep 60`", own.id())));
    }

    #[test]
    fn a_process_that_ends_soon_after_its_part_is_accepted() {
        let (mut own, left) = after("part", GRACE, || start_sleeper("0.2"));
        assert!(own.wait().unwrap().success());
        assert!(left.is_empty(), "{left:?}");
    }
}
