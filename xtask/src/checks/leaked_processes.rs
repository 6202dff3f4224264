//! Finds and ends the processes that a part leaves behind. A part is one check of a CI run (`CiPart`).
//!
//! Each step of a part gets an environment variable whose value names this run and the part. Processes inherit it, also after
//! their parent has ended, and Linux shows it in `/proc`. No process without this value is ever ended.

use std::cell::RefCell;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const TAG_ENV_VAR: &str = "BLOCKDB_XTASK_PART";
/// Time for the processes that are ending already when their part ends.
pub const GRACE_PERIOD: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

thread_local! {
    /// The value of [`TAG_ENV_VAR`] for the part that runs on this thread.
    static CURRENT_TAG: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Tags the process of `command` with the part that runs on this thread.
pub fn tag_command(command: &mut Command) {
    CURRENT_TAG.with_borrow(|tag| command.envs(tag.iter().map(|tag| (TAG_ENV_VAR, tag))));
}

/// Runs `work`. Returns its result, and describes each of its processes that still ran after `grace` and was then killed.
pub fn run_and_kill_leaked<T>(
    part: &str,
    grace: Duration,
    work: impl FnOnce() -> T,
) -> (T, Vec<String>) {
    // The system reuses the ids of processes, so the time is part of the value.
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let tag = format!("{part}-{}-{}", std::process::id(), now.as_nanos());
    let outer_tag = CURRENT_TAG.replace(Some(tag.clone()));
    let result = work();
    CURRENT_TAG.set(outer_tag);

    let ended_at = Instant::now();
    let mut leaked = tagged_pids(&tag);
    while !leaked.is_empty() && ended_at.elapsed() < grace {
        std::thread::sleep(POLL_INTERVAL);
        leaked = tagged_pids(&tag);
    }
    (result, leaked.into_iter().map(kill_and_describe).collect())
}

/// The ids of the running processes with this tag. Empty on systems without `/proc`.
fn tagged_pids(tag: &str) -> Vec<u32> {
    let expected_entry = format!("{TAG_ENV_VAR}={tag}");
    // A process that has ended, or that belongs to another user, has no readable environment.
    let has_tag = |pid: &u32| {
        let variables = std::fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
        variables.split(|byte| *byte == 0).any(|variable| variable == expected_entry.as_bytes())
    };
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).filter(has_tag).collect()
}

/// Kills a process, and returns its id, command line and folder. The folder often shows which test started it.
fn kill_and_describe(pid: u32) -> String {
    let cmdline = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let line = String::from_utf8_lossy(&cmdline).replace('\0', " ");
    let folder = std::fs::read_link(format!("/proc/{pid}/cwd")).unwrap_or_default();
    let killed = Command::new("sh").arg("-c").arg(format!("kill -9 {pid}")).status();
    let outcome = if killed.is_ok_and(|status| status.success()) { "killed" } else { "not killed" };
    format!("process {pid} ({outcome}): `{}` in {}", line.trim_end(), folder.display())
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use crate::step::TaskStep;
    use std::os::unix::process::ExitStatusExt;

    fn start_sleeper(seconds: &str) -> std::process::Child {
        TaskStep::new("sleep", [seconds])
            .override_program("sleep")
            .command()
            .unwrap()
            .spawn()
            .unwrap()
    }

    #[test]
    fn a_process_that_outlives_its_part_is_named_and_killed_and_others_are_not() {
        let mut other = start_sleeper("60");
        let (mut child, leaked) = run_and_kill_leaked("part", Duration::from_millis(200), || {
            let child = start_sleeper("60");
            // The system needs a moment until it shows the environment of a new process.
            let environment = format!("/proc/{}/environ", child.id());
            while !String::from_utf8_lossy(&std::fs::read(&environment).unwrap()).contains("=part-")
            {
                std::thread::yield_now();
            }
            child
        });
        let is_running = other.try_wait().unwrap().is_none();
        other.kill().unwrap();
        other.wait().unwrap();
        assert!(is_running);
        assert_eq!(child.wait().unwrap().signal(), Some(9));
        assert_eq!(leaked.len(), 1, "{leaked:?}");
        assert!(leaked[0].starts_with(&format!("process {} (killed): `sleep 60`", child.id())));
    }

    #[test]
    fn a_process_that_ends_soon_after_its_part_is_accepted() {
        let (mut child, leaked) =
            run_and_kill_leaked("part", GRACE_PERIOD, || start_sleeper("0.2"));
        assert!(child.wait().unwrap().success());
        assert!(leaked.is_empty(), "{leaked:?}");
    }
}
