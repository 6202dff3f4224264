//! Tests that the plans for replicas and leaders end, and reach their aims.

use std::collections::BTreeSet;

use super::*;
use crate::host::simulated::SeededRng;

fn node_in_region(region: &str) -> LayoutNode {
    LayoutNode {
        region: region.to_owned(),
        should_host_replicas: true,
        is_responsive: true,
        ..LayoutNode::default()
    }
}

fn group_on(nodes: &[u64]) -> LayoutGroup {
    LayoutGroup {
        replica_count: 3,
        nodes: nodes.to_vec(),
        leader: nodes.first().copied(),
        ..LayoutGroup::default()
    }
}

/// Takes all steps of the plan.
fn layout_after_plan(mut layout: ClusterLayout, should_rebalance: bool) -> ClusterLayout {
    let steps: Vec<_> = layout.clone().plan(should_rebalance).take(10_000).collect();
    assert!(steps.len() < 10_000, "the plan does not end: {layout:?}");
    steps.into_iter().for_each(|(group, step)| layout.apply(group, step));
    layout
}

fn replicas_and_leaders(layout: &ClusterLayout) -> Vec<(usize, usize)> {
    layout.node_loads().values().map(|load| (load.replica_count, load.led_group_count)).collect()
}

#[test]
fn new_nodes_get_replicas_only_while_the_cluster_is_balanced() {
    let nodes = (1..=6).map(|number| (number, node_in_region(""))).collect();
    let layout = ClusterLayout {
        nodes,
        groups: (1..=6).map(|number| (number, group_on(&[1, 2, 3]))).collect(),
    };
    assert_eq!(
        replicas_and_leaders(&layout_after_plan(layout.clone(), false)),
        [(6, 2), (6, 2), (6, 2), (0, 0), (0, 0), (0, 0)]
    );
    let balanced = replicas_and_leaders(&layout_after_plan(layout, true));
    assert!(
        balanced.iter().all(|(replicas, led_groups)| *replicas == 3 && *led_groups <= 2),
        "{balanced:?}"
    );
}

#[test]
fn a_group_is_led_in_its_region_even_if_it_has_no_replica_there() {
    let nodes = (1..).zip(["eu", "eu", "eu", "us"].map(node_in_region)).collect();
    let group = LayoutGroup { leader_region: Some("us".to_owned()), ..group_on(&[1, 2, 3]) };
    let layout = layout_after_plan(ClusterLayout { nodes, groups: [(1, group)].into() }, false);
    assert_eq!((layout.groups[&1].leader, layout.groups[&1].nodes.len()), (Some(4), 3));
}

#[test]
fn a_node_with_a_wrong_clock_hands_over_its_leads_and_gets_none() {
    let nodes = (1..=3)
        .map(|number| (number, LayoutNode { has_wrong_clock: number == 1, ..node_in_region("") }));
    let groups = (1..=6).map(|number| (number, group_on(&[1, 2, 3])));
    let layout = ClusterLayout { nodes: nodes.collect(), groups: groups.collect() };
    assert_eq!(replicas_and_leaders(&layout_after_plan(layout, false)), [(6, 0), (6, 3), (6, 3)]);
}

#[test]
fn a_running_node_keeps_a_replica_that_has_no_other_place() {
    let mut layout = ClusterLayout {
        nodes: (1..=3).map(|number| (number, node_in_region(""))).collect(),
        groups: [(1, group_on(&[1, 2, 3]))].into(),
    };
    layout.nodes.entry(3).and_modify(|node| node.should_host_replicas = false);
    assert_eq!(layout.clone().plan(true).count(), 0);
    layout.nodes.remove(&3);
    assert_eq!(layout.plan(true).collect::<Vec<_>>(), [(1, PlacementStep::Remove(3))]);
}

fn random_layout(seed: u64) -> ClusterLayout {
    let rng = std::cell::RefCell::new(SeededRng::new(seed));
    let random_below = |count: u64| rng.borrow_mut().next_below(count);
    let node_count = 1 + random_below(8);
    let region_count = 1 + random_below(3);
    let nodes = (1..=node_count).map(|number| {
        let base = node_in_region(&random_below(region_count).to_string());
        (
            number,
            LayoutNode {
                should_host_replicas: random_below(8) > 0,
                is_drained: random_below(10) == 0,
                ..base
            },
        )
    });
    let nodes = nodes.collect();
    let groups = (1..=1 + random_below(8) as u32).map(|number| {
        // The node after the last one was removed.
        let nodes: BTreeSet<u64> =
            (0..1 + random_below(3)).map(|_| 1 + random_below(node_count + 1)).collect();
        let leader_region = (random_below(4) == 0).then(|| random_below(region_count).to_string());
        (
            number,
            LayoutGroup {
                leader_region,
                bytes: random_below(2) * random_below(1 << 32),
                ..group_on(&Vec::from_iter(nodes))
            },
        )
    });
    ClusterLayout { nodes, groups: groups.collect() }
}

#[test]
fn the_plans_of_random_clusters_end_and_reach_their_aims() {
    for seed in 0..10_000 {
        let layout = layout_after_plan(random_layout(seed), true);
        let eligible_nodes = || layout.nodes.iter().filter(|(_, node)| node.should_host_replicas);
        let regions: BTreeSet<&str> =
            eligible_nodes().map(|(_, node)| node.region.as_str()).collect();
        for group in layout.groups.values() {
            let nodes: BTreeSet<u64> = group.nodes.iter().copied().collect();
            assert!(!nodes.is_empty() && nodes.len() == group.nodes.len(), "{seed}: {layout:?}");
            let hosts: Vec<&LayoutNode> = eligible_nodes()
                .filter(|(number, _)| nodes.contains(number))
                .map(|(_, node)| node)
                .collect();
            assert_eq!(hosts.len(), eligible_nodes().count().min(3), "{seed}: {layout:?}");
            let covered_regions: BTreeSet<&str> =
                hosts.iter().map(|node| node.region.as_str()).collect();
            assert_eq!(covered_regions.len(), regions.len(), "{seed}: {layout:?}");
            let can_lead_there = hosts
                .iter()
                .any(|node| Some(&node.region) == group.leader_region.as_ref() && !node.is_drained);
            let is_led_there =
                group.leader.is_some_and(|leader| layout.is_in_leader_region(group, leader));
            assert!(is_led_there || !can_lead_there, "{seed}: {layout:?}");
        }
    }
}
