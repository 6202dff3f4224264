//! The backup of a cluster keeps its format until all nodes are upgraded. Then it is converted, and follows the log.

use blockdb_test_support::wait;

use super::MixedVersionCluster;

impl MixedVersionCluster {
    /// The number of records that `program` restores of the collection `left`.
    fn restored_count(&self, program: &str, options: &str) -> String {
        let line = format!(
            "rm -rf again && {program} --db again restore backup {options} >&2 && {program} --db again count left"
        );
        self.shell.run(&line).stdout.trim().to_owned()
    }
}

#[test]
#[ignore = "`cargo xtask upgrade 1ef28edb0` builds the earlier program"]
fn the_earlier_build_restores_each_backup_until_all_nodes_are_upgraded() {
    let mut cluster = MixedVersionCluster::bootstrap();
    let old_program = format!("'{}'", cluster.old_binary);
    let mut count = 0;
    for upgraded_index in 0..3 {
        for node_index in 0..3 {
            count += 1;
            cluster.run_old_binary(&format!("insert left --key k{count} '{{}}'"));
            let back_up = format!("{old_program} --db {} backup --now", cluster.url(node_index));
            wait::until_ok("the node makes a backup", || {
                let output = cluster.shell.run(&back_up);
                if output.status == 0 { Ok(()) } else { Err(output) }
            });
            assert_eq!(cluster.restored_count(&old_program, ""), count.to_string());
        }
        cluster.upgrade(upgraded_index);
    }
    let states = cluster.shell.run_json("backup --verify backup", 0).remove(0)["states"].take();
    let states = states.as_array().unwrap();

    cluster.run_old_binary("insert left --key later '{}'");
    wait::until("the backup follows the log", || cluster.restored_count("blockdb", "") == "10");
    wait::until("the earlier backup is deleted", || !cluster.shell.path("backup/shard").exists());
    let earlier_time = states[states.len() - 3]["time"].as_str().unwrap();
    assert_eq!(cluster.restored_count("blockdb", &format!("--at {earlier_time}")), "7");
}
