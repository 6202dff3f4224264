//! Strongly connected components after Tarjan ("Depth-first search and linear graph algorithms", 1972). The search is
//! not recursive, because a component can be as long as the history.

/// The target nodes of each node's edges.
pub(super) type AdjacencyList = Vec<Vec<usize>>;

/// Returns the component number of each node. An edge never leads to a greater number.
pub(super) fn component_numbers(targets: &AdjacencyList) -> Vec<usize> {
    let mut search = TarjanSearch {
        targets,
        visit_order: vec![UNSEEN; targets.len()],
        low_link: vec![UNSEEN; targets.len()],
        component_by_node: vec![UNSEEN; targets.len()],
        stack: Vec::new(),
        visited_count: 0,
        component_count: 0,
    };
    for root in 0..targets.len() {
        if search.visit_order[root] == UNSEEN {
            search.descend(root);
        }
    }
    search.component_by_node
}

/// Returns the components with at least two nodes. The nodes of each are in ascending order.
pub(super) fn cyclic_components(targets: &AdjacencyList) -> Vec<Vec<usize>> {
    let component = component_numbers(targets);
    let mut nodes: Vec<usize> = (0..targets.len()).collect();
    nodes.sort_by_key(|node| (component[*node], *node));
    let groups = nodes.chunk_by(|left, right| component[*left] == component[*right]);
    groups.filter(|group| group.len() > 1).map(<[usize]>::to_vec).collect()
}

const UNSEEN: usize = usize::MAX;

struct TarjanSearch<'a> {
    targets: &'a AdjacencyList,
    /// The order in which nodes were entered.
    visit_order: Vec<usize>,
    /// For each node, the earliest entered node known to be reachable from it that has no component yet.
    low_link: Vec<usize>,
    component_by_node: Vec<usize>,
    /// Nodes without a component.
    stack: Vec<usize>,
    visited_count: usize,
    component_count: usize,
}

impl TarjanSearch<'_> {
    fn enter(&mut self, node: usize) {
        (self.visit_order[node], self.low_link[node]) = (self.visited_count, self.visited_count);
        self.visited_count += 1;
        self.stack.push(node);
    }

    fn descend(&mut self, root: usize) {
        self.enter(root);
        let mut path = vec![(root, 0)];
        while let Some((node, next_edge_index)) = path.last_mut() {
            let node = *node;
            if let Some(to) = self.targets[node].get(*next_edge_index).copied() {
                *next_edge_index += 1;
                if self.visit_order[to] == UNSEEN {
                    self.enter(to);
                    path.push((to, 0));
                } else if self.component_by_node[to] == UNSEEN {
                    self.low_link[node] = self.low_link[node].min(self.visit_order[to]);
                }
                continue;
            }
            path.pop();
            if let Some((parent, _)) = path.last() {
                self.low_link[*parent] = self.low_link[*parent].min(self.low_link[node]);
            }
            if self.low_link[node] == self.visit_order[node] {
                self.pop_component(node);
            }
        }
    }

    fn pop_component(&mut self, node: usize) {
        while let Some(member) = self.stack.pop() {
            self.component_by_node[member] = self.component_count;
            if member == node {
                break;
            }
        }
        self.component_count += 1;
    }
}
