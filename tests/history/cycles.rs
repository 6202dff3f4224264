//! Searches the graph for cycles. For each strongly connected component, it reports the shortest cycle found of each
//! kind. It first searches without real-time edges. Components without a result are then searched with them.

use std::collections::{BTreeMap, VecDeque};

use super::components::{component_numbers, cyclic_components};
use super::graph::{DependencyEdge, EdgeClass, SerializationGraph};
use super::{Anomaly, AnomalyKind, AnomalyReport, TxnHistory, classify, lost_updates};

/// Maximum number of steps of one search in one component, in addition to a few for each edge. A component that needs
/// more has so many wrong edges that the cycles found by then are sufficient.
const STEPS_MAX: usize = 5_000_000;

/// A transaction of a cycle, and the edge to the next one.
#[derive(Clone, Copy, Debug)]
pub(super) struct CycleStep<'h> {
    /// The transaction.
    pub from: usize,
    /// The edge to the transaction of the next step.
    pub edge: DependencyEdge<'h>,
}

/// A cycle. The edge of the last step returns to the first.
pub(super) type Cycle<'h> = Vec<CycleStep<'h>>;

/// The shortest cycle found of each kind.
#[derive(Default)]
pub(super) struct ShortestCycles<'h>(BTreeMap<AnomalyKind, Cycle<'h>>);

impl<'h> ShortestCycles<'h> {
    /// Keeps a cycle if it is the shortest of its kind so far.
    pub fn keep_if_shorter(&mut self, kind: AnomalyKind, cycle: Cycle<'h>) {
        if self.0.get(&kind).is_none_or(|known| known.len() > cycle.len()) {
            self.0.insert(kind, cycle);
        }
    }
}

/// Searches for cycles of each kind and reports them.
pub(super) fn search<'h>(
    history: &'h TxnHistory,
    graph: &SerializationGraph<'h>,
    report: &mut AnomalyReport,
) {
    let mut is_reported = vec![false; graph.len()];
    for needs_real_time in [false, true] {
        let adjacency_list = (0..graph.len()).map(|node| {
            let edges = graph
                .edges_from(node)
                .iter()
                .filter(|edge| needs_real_time || !edge.needs_real_time);
            edges.map(|edge| edge.to).collect()
        });
        for nodes in cyclic_components(&adjacency_list.collect()) {
            if nodes.iter().any(|node| is_reported[*node]) {
                continue;
            }
            nodes.iter().for_each(|node| is_reported[*node] = true);
            let component = Component::new(graph, nodes, needs_real_time);
            let mut cycles = ShortestCycles::default();
            lost_updates::find_in_component(graph, &component.nodes, &mut cycles);
            let searches =
                if needs_real_time { &REAL_TIME_SEARCHES[..] } else { &DEPENDENCY_SEARCHES[..] };
            for search in searches {
                // With real-time edges a component may span the whole history, so one kind is reported for it.
                if needs_real_time && !cycles.0.is_empty() {
                    break;
                }
                search.run(history, graph, &component, &mut cycles);
            }
            for (kind, cycle) in cycles.0 {
                report.anomalies.push(to_anomaly(history, kind, &cycle));
            }
        }
    }
}

fn to_anomaly(history: &TxnHistory, kind: AnomalyKind, cycle: &Cycle<'_>) -> Anomaly {
    Anomaly {
        kind,
        needs_real_time: cycle.iter().any(|step| step.edge.needs_real_time),
        transactions: cycle.iter().map(|step| history.transactions[step.from].id).collect(),
        reasons: cycle.iter().map(|step| classify::explain(history, step)).collect(),
    }
}

/// A strongly connected component with its own node numbers.
struct Component<'g, 'h> {
    nodes: Vec<usize>,
    /// The number of transactions among the nodes; they come first.
    transaction_count: usize,
    edges: Vec<Vec<(usize, &'g DependencyEdge<'h>)>>,
}

impl<'g, 'h> Component<'g, 'h> {
    fn new(graph: &'g SerializationGraph<'h>, nodes: Vec<usize>, needs_real_time: bool) -> Self {
        let local_index = |node: usize| nodes.binary_search(&node).ok();
        let edges = nodes.iter().map(|node| {
            let edges = graph
                .edges_from(*node)
                .iter()
                .filter(|edge| needs_real_time || !edge.needs_real_time);
            edges.filter_map(|edge| Some((local_index(edge.to)?, edge))).collect()
        });
        let edges = edges.collect();
        let transaction_count = nodes.partition_point(|node| *node < graph.transaction_count);
        Component { nodes, transaction_count, edges }
    }
}

// An auxiliary node of the graph is not a transaction. An `Auxiliary` edge continues a dependency from it.
use EdgeClass::{Auxiliary, PredicateReadWrite, ReadWrite, RealTime, WriteRead, WriteWrite};

/// A search for cycles: a first edge, then a shortest path back to its start.
struct CycleSearch {
    /// Classes allowed for the first edge.
    first_classes: &'static [EdgeClass],
    /// Classes allowed on the path back.
    return_classes: &'static [EdgeClass],
    /// True if the path back must contain an anti-dependency.
    needs_second_rw: bool,
    /// True if longer cycles are examined too, because they can have a different name.
    should_examine_longer_cycles: bool,
}

const SINGLE_RW_SEARCH: CycleSearch = CycleSearch {
    first_classes: &[ReadWrite, PredicateReadWrite],
    return_classes: &[WriteWrite, WriteRead],
    needs_second_rw: false,
    should_examine_longer_cycles: true,
};

const DEPENDENCY_SEARCHES: [CycleSearch; 5] = [
    CycleSearch {
        first_classes: &[WriteWrite],
        return_classes: &[WriteWrite],
        needs_second_rw: false,
        should_examine_longer_cycles: false,
    },
    CycleSearch {
        first_classes: &[WriteRead],
        return_classes: &[WriteWrite, WriteRead],
        needs_second_rw: false,
        should_examine_longer_cycles: false,
    },
    SINGLE_RW_SEARCH,
    CycleSearch {
        first_classes: &[ReadWrite],
        return_classes: &[WriteWrite, WriteRead, ReadWrite],
        needs_second_rw: true,
        should_examine_longer_cycles: false,
    },
    CycleSearch {
        first_classes: &[PredicateReadWrite],
        return_classes: &[WriteWrite, WriteRead, ReadWrite, PredicateReadWrite],
        needs_second_rw: true,
        should_examine_longer_cycles: false,
    },
];

const REAL_TIME_SEARCHES: [CycleSearch; 3] = [
    CycleSearch {
        first_classes: &[WriteWrite, WriteRead, RealTime],
        return_classes: &[WriteWrite, WriteRead, RealTime],
        needs_second_rw: false,
        should_examine_longer_cycles: false,
    },
    CycleSearch {
        return_classes: &[WriteWrite, WriteRead, RealTime],
        should_examine_longer_cycles: false,
        ..SINGLE_RW_SEARCH
    },
    CycleSearch {
        first_classes: &[ReadWrite, PredicateReadWrite],
        return_classes: &[WriteWrite, WriteRead, ReadWrite, PredicateReadWrite, RealTime],
        needs_second_rw: true,
        should_examine_longer_cycles: false,
    },
];

impl CycleSearch {
    fn allows_on_return(&self, class: EdgeClass) -> bool {
        class == Auxiliary || self.return_classes.contains(&class)
    }

    /// Records a shortest cycle of each kind found.
    fn run<'h>(
        &self,
        history: &'h TxnHistory,
        graph: &SerializationGraph<'h>,
        component: &Component<'_, 'h>,
        cycles: &mut ShortestCycles<'h>,
    ) {
        let adjacency_list = component.edges.iter().map(|edges| {
            let return_edges = edges.iter().filter(|(_, edge)| self.allows_on_return(edge.class));
            return_edges.map(|(to, _)| *to).collect()
        });
        let component_ids = component_numbers(&adjacency_list.collect());
        let mut walker = CycleWalker::new(self, component, &component_ids);
        let mut shortest = usize::MAX;
        for from in 0..component.transaction_count {
            for (to, edge) in &component.edges[from] {
                // An edge never leads to a greater component number, so there is no path back, and no cycle.
                if component_ids[*to] < component_ids[from]
                    || !self.first_classes.contains(&edge.class)
                {
                    continue;
                }
                let length_max =
                    if self.should_examine_longer_cycles { usize::MAX } else { shortest };
                let Some(walk) = walker.shortest_closed_walk(from, (*to, edge), length_max) else {
                    continue;
                };
                for mut cycle in simple_cycles(walk) {
                    shortest = shortest.min(cycle.len());
                    let kind = classify::classify_cycle(history, graph, &mut cycle);
                    cycles.keep_if_shorter(kind, cycle);
                }
            }
        }
    }
}

/// A node and a flag, encoded as `2 * node + flag`. The flag is set once the path contains the required
/// anti-dependency, or if none is required.
type WalkState = usize;

/// Finds paths back, one after the other. The number of the current walk marks the states seen, so that they need no
/// reset between walks.
struct CycleWalker<'a, 'g, 'h> {
    search: &'a CycleSearch,
    component: &'a Component<'g, 'h>,
    /// The strongly connected component of each node, using only the edges that are allowed on the path back.
    component_ids: &'a [usize],
    steps_left: usize,
    walk_count: u32,
    /// For each state, the number of the last walk that has reached it.
    last_seen_walk: Vec<u32>,
    path_lengths: Vec<usize>,
    predecessors: Vec<(WalkState, Option<&'g DependencyEdge<'h>>)>,
}

impl<'a, 'g, 'h> CycleWalker<'a, 'g, 'h> {
    fn new(
        search: &'a CycleSearch,
        component: &'a Component<'g, 'h>,
        component_ids: &'a [usize],
    ) -> Self {
        let state_count = 2 * component.nodes.len();
        let edge_count: usize = component.edges.iter().map(Vec::len).sum();
        CycleWalker {
            search,
            component,
            component_ids,
            steps_left: STEPS_MAX + 4 * (edge_count + state_count),
            walk_count: 0,
            last_seen_walk: vec![0; state_count],
            path_lengths: vec![0; state_count],
            predecessors: vec![(0, None); state_count],
        }
    }

    /// Returns a shortest closed walk from `goal` over the given edge, with at most `length_max` transactions. Auxiliary
    /// nodes do not count.
    fn shortest_closed_walk(
        &mut self,
        goal: usize,
        (to, edge): (usize, &'g DependencyEdge<'h>),
        length_max: usize,
    ) -> Option<Cycle<'h>> {
        let first: WalkState = 2 * to + usize::from(!self.search.needs_second_rw);
        self.walk_count += 1;
        let weight = |node: usize| usize::from(node < self.component.transaction_count);
        (self.last_seen_walk[first], self.path_lengths[first]) = (self.walk_count, weight(to));
        self.predecessors[first] = (first, None);
        let mut frontier = VecDeque::from([first]);
        while let Some(state) = frontier.pop_front() {
            let node = state / 2;
            let length = self.path_lengths[state];
            if state == 2 * goal + 1 {
                return Some(self.trace_back(goal, edge, state));
            }
            for (to, edge) in &self.component.edges[node] {
                self.steps_left = self.steps_left.checked_sub(1)?;
                let can_reach_goal = self.component_ids[*to] >= self.component_ids[goal];
                if !can_reach_goal || !self.search.allows_on_return(edge.class) {
                    continue;
                }
                let next = 2 * to + ((state % 2) | usize::from(edge.class.is_rw()));
                let next_length = length + weight(*to);
                let is_known = self.last_seen_walk[next] == self.walk_count
                    && self.path_lengths[next] <= next_length;
                if is_known || next_length > length_max {
                    continue;
                }
                self.last_seen_walk[next] = self.walk_count;
                self.path_lengths[next] = next_length;
                self.predecessors[next] = (state, Some(edge));
                match weight(*to) {
                    0 => frontier.push_front(next),
                    _ => frontier.push_back(next),
                }
            }
        }
        None
    }

    /// Returns the walk to a state without auxiliary nodes. An edge into an auxiliary node takes the target and reason
    /// of the edge that leaves it.
    fn trace_back(&self, goal: usize, edge: &DependencyEdge<'h>, last: WalkState) -> Cycle<'h> {
        let mut edges: Vec<(usize, &DependencyEdge<'h>)> = Vec::new();
        let mut state = last;
        while let (before, Some(edge)) = self.predecessors[state] {
            edges.push((before / 2, edge));
            state = before;
        }
        edges.push((goal, edge));
        let mut walk: Cycle<'h> = Vec::new();
        for (node, edge) in edges.into_iter().rev() {
            match walk.last_mut().filter(|_| node >= self.component.transaction_count) {
                Some(step) => {
                    let op_index = step.edge.reason.op_index;
                    let needs_real_time = step.edge.needs_real_time;
                    step.edge.to = edge.to;
                    step.edge.reason = edge.reason;
                    step.edge.reason.op_index = op_index;
                    step.edge.needs_real_time = needs_real_time;
                }
                None => walk.push(CycleStep { from: self.component.nodes[node], edge: *edge }),
            }
        }
        walk
    }
}

/// Splits a closed walk into simple cycles, at the nodes it visits twice.
fn simple_cycles(walk: Cycle<'_>) -> Vec<Cycle<'_>> {
    let mut cycles: Vec<Cycle<'_>> = Vec::new();
    let mut path: Cycle<'_> = Vec::new();
    for step in walk {
        if let Some(index) = path.iter().position(|visited| visited.from == step.from) {
            cycles.push(path.split_off(index));
        }
        path.push(step);
    }
    cycles.push(path);
    cycles
}
