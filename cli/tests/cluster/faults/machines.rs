//! The machines of the nodes. As root on Linux, each node has its own network namespace and its own in-memory file
//! system, so links can be cut or slowed down and disks can fill up. Otherwise all nodes run on loopback addresses, and
//! only their processes can fail.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use blockdb_test_support::ports;

/// Set for the test process that runs inside the namespaces. The value is the common part of their names.
const NAMESPACE_ENV_VAR: &str = "BLOCKDB_FAULTS_INSIDE";
const CLIENT_IP: &str = "10.77.1.100";
/// Size of the file system of each node, in MiB.
const DISK_SIZE_MB: u64 = 4096;

pub const MACHINE_COUNT: usize = 3;

/// The machines. Each has two addresses: one for clients and one for other nodes.
pub struct Machines {
    namespace_prefix: Option<String>,
    pub addresses: Vec<[String; 2]>,
}

fn run_command(line: &str) -> bool {
    let mut words = line.split_whitespace();
    let mut command = Command::new(words.next().unwrap());
    command.args(words).stdout(Stdio::null()).stderr(Stdio::null()).stdin(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

/// Whether this process runs inside the namespaces.
pub fn is_inside_namespaces() -> bool {
    std::env::var_os(NAMESPACE_ENV_VAR).is_some()
}

/// Creates the namespaces, runs this test inside them, and removes them. Returns false if namespaces are not available,
/// or if the test already runs inside them.
pub fn rerun_in_namespaces(test: &str) -> bool {
    let namespace_prefix = format!("blockdb-faults-{}", std::process::id());
    if is_inside_namespaces() || !run_command(&format!("ip netns add {namespace_prefix}")) {
        return false;
    }
    let cleanup_guard = NamespaceGuard(&namespace_prefix);
    let has_bridge = run_command(&format!("ip -n {namespace_prefix} link set lo up"))
        && run_command(&format!("ip -n {namespace_prefix} link add hub type bridge"))
        && run_command(&format!("ip -n {namespace_prefix} address add {CLIENT_IP}/24 dev hub"))
        && run_command(&format!("ip -n {namespace_prefix} link set hub up"));
    let has_all_namespaces = has_bridge
        && (1..=MACHINE_COUNT).all(|machine| {
            let machine_namespace = format!("{namespace_prefix}-{machine}");
            run_command(&format!("ip netns add {machine_namespace}"))
                && run_command(&format!(
                    "ip link add port{machine} netns {namespace_prefix} type veth peer name eth0 netns {machine_namespace}"
                ))
                && run_command(&format!("ip -n {namespace_prefix} link set port{machine} master hub up"))
                && run_command(&format!("ip -n {machine_namespace} address add 10.77.1.{machine}/24 dev eth0"))
                && run_command(&format!("ip -n {machine_namespace} link set eth0 up"))
        });
    if !has_all_namespaces {
        return false;
    }
    let mut command = Command::new("ip");
    command.args(["netns", "exec", &namespace_prefix]).arg(std::env::current_exe().unwrap());
    let test = format!("faults::{test}");
    command
        .args([&test, "--exact", "--nocapture"])
        .env(NAMESPACE_ENV_VAR, &namespace_prefix)
        .stdout(Stdio::inherit());
    let output = command.output().unwrap();
    drop(cleanup_guard);
    let stderr = String::from_utf8_lossy(&output.stderr);
    eprint!("{stderr}");
    assert!(output.status.success(), "within its namespaces: {}", first_panic(&stderr));
    true
}

/// The place and the message of the first panic. A summary shows only the last one, and the logs of the nodes are between them.
fn first_panic(errors: &str) -> String {
    let Some((_, panic)) = errors.split_once(" panicked at ") else {
        return "the test ended without a panic".to_owned();
    };
    panic.lines().take(5).collect::<Vec<_>>().join("\n")
}

/// Removes the namespaces when it is dropped.
struct NamespaceGuard<'a>(&'a str);

impl Drop for NamespaceGuard<'_> {
    fn drop(&mut self) {
        for machine in 1..=MACHINE_COUNT {
            run_command(&format!("ip netns delete {}-{machine}", self.0));
        }
        run_command(&format!("ip netns delete {}", self.0));
    }
}

impl Machines {
    /// Uses the namespaces that the test runs in, or else loopback addresses.
    pub fn new(folder: &Path) -> Machines {
        let namespace_prefix = std::env::var(NAMESPACE_ENV_VAR).ok();
        let addresses = (0..MACHINE_COUNT).map(|machine| match &namespace_prefix {
            None => [ports::reserve_address(), ports::reserve_address()],
            Some(_) => [7420, 7421].map(|port| format!("10.77.1.{}:{port}", machine + 1)),
        });
        let machines = Machines { addresses: addresses.collect(), namespace_prefix };
        for machine in 0..MACHINE_COUNT {
            let dir = machines.folder(folder, machine);
            std::fs::create_dir_all(&dir).unwrap();
            if machines.namespace_prefix.is_some() {
                // Only this process and its children see the mount.
                let line =
                    format!("mount -t tmpfs -o size={DISK_SIZE_MB}m blockdb {}", dir.display());
                assert!(run_command(&line), "{line}");
            }
        }
        machines
    }

    pub fn folder(&self, folder: &Path, machine: usize) -> PathBuf {
        folder.join(format!("machine-{}", machine + 1))
    }

    /// Whether links and disks can fail too.
    pub fn has_namespaces(&self) -> bool {
        self.namespace_prefix.is_some()
    }

    /// A command that runs `program` on a machine.
    pub fn command(&self, machine: usize, program: &str) -> Command {
        let Some(namespace_prefix) = &self.namespace_prefix else { return Command::new(program) };
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &format!("{namespace_prefix}-{}", machine + 1), program]);
        command
    }

    fn run_on_machine(&self, machine: usize, line: &str) {
        let mut words = line.split_whitespace();
        let mut command = self.command(machine, words.next().unwrap());
        let status = command.args(words).stdout(Stdio::null()).status();
        assert!(status.unwrap().success(), "{line}");
    }

    /// Drops all packets from one machine to another, until [`Machines::heal`].
    pub fn cut_link(&self, from: usize, to: usize) {
        self.run_on_machine(from, &format!("ip route replace blackhole 10.77.1.{}/32", to + 1));
    }

    /// Limits the outgoing bandwidth of a machine, until [`Machines::heal`].
    pub fn slow_down(&self, machine: usize) {
        self.run_on_machine(
            machine,
            "tc qdisc replace dev eth0 root tbf rate 1mbit burst 16k latency 500ms",
        );
    }

    /// Leaves 64 KiB of free space in the folder of a machine, until [`Machines::heal`].
    pub fn fill_disk(&self, folder: &Path, machine: usize) {
        let dir = self.folder(folder, machine);
        let used = Command::new("df").args(["--output=used", "-k"]).arg(&dir).output().unwrap();
        let used = String::from_utf8(used.stdout).unwrap();
        let used_kb: u64 = used.lines().last().unwrap().trim().parse().unwrap();
        // The node may write between `df` and `mount`, so the result of `mount` is ignored.
        run_command(&format!("mount -o remount,size={}k {}", used_kb + 64, dir.display()));
    }

    /// Repairs all links and disks.
    pub fn heal(&self, folder: &Path) {
        if self.namespace_prefix.is_none() {
            return;
        }
        for machine in 0..MACHINE_COUNT {
            let dir = self.folder(folder, machine);
            run_command(&format!("mount -o remount,size={DISK_SIZE_MB}m {}", dir.display()));
            let machine_namespace =
                format!("{}-{}", self.namespace_prefix.as_deref().unwrap(), machine + 1);
            // These commands fail if there is nothing to repair.
            run_command(&format!(
                "ip netns exec {machine_namespace} tc qdisc delete dev eth0 root"
            ));
            for other in 1..=MACHINE_COUNT {
                run_command(&format!(
                    "ip -n {machine_namespace} route delete blackhole 10.77.1.{other}/32"
                ));
            }
        }
    }
}
