//! The machines of the nodes. As root on Linux, each node has its own network namespace and its own in-memory file
//! system, so links can be cut or slowed down and disks can fill up. Otherwise all nodes run on loopback addresses, and
//! only their processes can fail.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use blockdb_test_support::ports;

/// Set for the test process that runs inside the namespaces. The value is the common part of their names.
const INSIDE: &str = "BLOCKDB_FAULTS_INSIDE";
const CLIENT: &str = "10.77.1.100";
/// Size of the file system of each node, in MiB.
const ROOM_MB: u64 = 4096;

pub const MACHINES: usize = 3;

/// The machines. Each has two addresses: one for clients and one for other nodes.
pub struct Machines {
    name: Option<String>,
    pub addresses: Vec<[String; 2]>,
}

fn run(line: &str) -> bool {
    let mut words = line.split_whitespace();
    let mut command = Command::new(words.next().unwrap());
    command.args(words).stdout(Stdio::null()).stderr(Stdio::null()).stdin(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

/// Whether this process runs inside the namespaces.
pub fn is_inside() -> bool {
    std::env::var_os(INSIDE).is_some()
}

/// Creates the namespaces, runs this test inside them, and removes them. Returns false if namespaces are not available,
/// or if the test already runs inside them.
pub fn ran_inside(test: &str) -> bool {
    let name = format!("blockdb-faults-{}", std::process::id());
    if is_inside() || !run(&format!("ip netns add {name}")) {
        return false;
    }
    let removed = Removed(&name);
    let has_bridge = run(&format!("ip -n {name} link set lo up"))
        && run(&format!("ip -n {name} link add hub type bridge"))
        && run(&format!("ip -n {name} address add {CLIENT}/24 dev hub"))
        && run(&format!("ip -n {name} link set hub up"));
    let has_all = has_bridge
        && (1..=MACHINES).all(|machine| {
            let own = format!("{name}-{machine}");
            run(&format!("ip netns add {own}"))
                && run(&format!(
                    "ip link add port{machine} netns {name} type veth peer name eth0 netns {own}"
                ))
                && run(&format!("ip -n {name} link set port{machine} master hub up"))
                && run(&format!("ip -n {own} address add 10.77.1.{machine}/24 dev eth0"))
                && run(&format!("ip -n {own} link set eth0 up"))
        });
    if !has_all {
        return false;
    }
    let mut command = Command::new("ip");
    command.args(["netns", "exec", &name]).arg(std::env::current_exe().unwrap());
    let test = format!("faults::{test}");
    command.args([&test, "--exact", "--nocapture"]).env(INSIDE, &name).stdout(Stdio::inherit());
    let output = command.output().unwrap();
    drop(removed);
    let errors = String::from_utf8_lossy(&output.stderr);
    eprint!("{errors}");
    assert!(output.status.success(), "within its namespaces: {}", first_panic(&errors));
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
struct Removed<'a>(&'a str);

impl Drop for Removed<'_> {
    fn drop(&mut self) {
        for machine in 1..=MACHINES {
            run(&format!("ip netns delete {}-{machine}", self.0));
        }
        run(&format!("ip netns delete {}", self.0));
    }
}

impl Machines {
    /// Uses the namespaces that the test runs in, or else loopback addresses.
    pub fn new(folder: &Path) -> Machines {
        let name = std::env::var(INSIDE).ok();
        let addresses = (0..MACHINES).map(|machine| match &name {
            None => [ports::reserve_address(), ports::reserve_address()],
            Some(_) => [7420, 7421].map(|port| format!("10.77.1.{}:{port}", machine + 1)),
        });
        let machines = Machines { addresses: addresses.collect(), name };
        for machine in 0..MACHINES {
            let dir = machines.folder(folder, machine);
            std::fs::create_dir_all(&dir).unwrap();
            if machines.name.is_some() {
                // Only this process and its children see the mount.
                let line = format!("mount -t tmpfs -o size={ROOM_MB}m blockdb {}", dir.display());
                assert!(run(&line), "{line}");
            }
        }
        machines
    }

    pub fn folder(&self, folder: &Path, machine: usize) -> PathBuf {
        folder.join(format!("machine-{}", machine + 1))
    }

    /// Whether links and disks can fail too.
    pub fn are_real(&self) -> bool {
        self.name.is_some()
    }

    /// A command that runs `program` on a machine.
    pub fn command(&self, machine: usize, program: &str) -> Command {
        let Some(name) = &self.name else { return Command::new(program) };
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &format!("{name}-{}", machine + 1), program]);
        command
    }

    fn on(&self, machine: usize, line: &str) {
        let mut words = line.split_whitespace();
        let mut command = self.command(machine, words.next().unwrap());
        let status = command.args(words).stdout(Stdio::null()).status();
        assert!(status.unwrap().success(), "{line}");
    }

    /// Drops all packets from one machine to another, until [`Machines::heal`].
    pub fn cut(&self, from: usize, to: usize) {
        self.on(from, &format!("ip route replace blackhole 10.77.1.{}/32", to + 1));
    }

    /// Limits the outgoing bandwidth of a machine, until [`Machines::heal`].
    pub fn slow_down(&self, machine: usize) {
        self.on(machine, "tc qdisc replace dev eth0 root tbf rate 1mbit burst 16k latency 500ms");
    }

    /// Leaves 64 KiB of free space in the folder of a machine, until [`Machines::heal`].
    pub fn fill_disk(&self, folder: &Path, machine: usize) {
        let dir = self.folder(folder, machine);
        let used = Command::new("df").args(["--output=used", "-k"]).arg(&dir).output().unwrap();
        let used = String::from_utf8(used.stdout).unwrap();
        let used_kb: u64 = used.lines().last().unwrap().trim().parse().unwrap();
        // The node may write between `df` and `mount`, so the result of `mount` is ignored.
        run(&format!("mount -o remount,size={}k {}", used_kb + 64, dir.display()));
    }

    /// Repairs all links and disks.
    pub fn heal(&self, folder: &Path) {
        if self.name.is_none() {
            return;
        }
        for machine in 0..MACHINES {
            let dir = self.folder(folder, machine);
            run(&format!("mount -o remount,size={ROOM_MB}m {}", dir.display()));
            let own = format!("{}-{}", self.name.as_deref().unwrap(), machine + 1);
            // These commands fail if there is nothing to repair.
            run(&format!("ip netns exec {own} tc qdisc delete dev eth0 root"));
            for other in 1..=MACHINES {
                run(&format!("ip -n {own} route delete blackhole 10.77.1.{other}/32"));
            }
        }
    }
}
