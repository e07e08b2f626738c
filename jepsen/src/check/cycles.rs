//! Finds and names cycles in a graph of dependencies between transactions. The names are those of
//! Adya, Liskov and O'Neil: Generalized Isolation Level Definitions, 2000.

use std::collections::{HashMap, HashSet, VecDeque};

/// Why one transaction must come before another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dependency {
    /// The other one wrote the next version.
    WriteWrite,
    /// The other one read its version.
    WriteRead,
    /// The other one replaced the version that it read.
    ReadWrite,
    /// It had ended when the other one began.
    RealTime,
}
use Dependency::{ReadWrite, RealTime, WriteRead, WriteWrite};

/// Each anomaly, the worst first: one edge that its cycle has, and what the other edges may be.
const ANOMALIES: [(&str, Dependency, &[Dependency]); 5] = [
    ("G0", WriteWrite, &[WriteWrite]),
    ("G1c", WriteRead, &[WriteWrite, WriteRead]),
    ("G-single", ReadWrite, &[WriteWrite, WriteRead]),
    ("G2", ReadWrite, &[WriteWrite, WriteRead, ReadWrite]),
    ("real time", RealTime, &[WriteWrite, WriteRead, ReadWrite, RealTime]),
];

pub(crate) struct Cycle {
    pub(crate) anomaly: &'static str,
    /// Each vertex with the edge that leaves it.
    pub(crate) steps: Vec<(usize, Dependency)>,
}

pub(crate) struct Graph {
    edges: Vec<Vec<(usize, Dependency)>>,
}

impl Graph {
    pub(crate) fn new(vertices: usize) -> Graph {
        Graph { edges: vec![Vec::new(); vertices] }
    }

    pub(crate) fn add(&mut self, from: usize, to: usize, dependency: Dependency) {
        if from != to {
            self.edges[from].push((to, dependency));
        }
    }

    pub(crate) fn count(&self, dependency: Dependency) -> usize {
        self.edges.iter().flatten().filter(|(_, kind)| *kind == dependency).count()
    }

    /// The worst cycle of each strongly connected component. Empty only if there is no cycle.
    pub(crate) fn cycles(&self) -> Vec<Cycle> {
        let mut found: Vec<Cycle> = Vec::new();
        for (anomaly, first, rest) in ANOMALIES {
            let component = self.components(&[rest, &[first]].concat());
            let mut reported: HashSet<usize> =
                found.iter().map(|cycle| component[cycle.steps[0].0]).collect();
            for (from, edges) in self.edges.iter().enumerate() {
                for &(to, kind) in edges {
                    let own = component[from];
                    if kind != first || component[to] != own || reported.contains(&own) {
                        continue;
                    }
                    if let Some(back) = self.path(to, from, rest, |at| component[at] == own) {
                        reported.insert(own);
                        found.push(Cycle { anomaly, steps: [vec![(from, kind)], back].concat() });
                    }
                }
            }
        }
        found
    }

    /// The strongly connected component of each vertex, by Kosaraju's algorithm. It has no
    /// recursion, because paths are as long as the history.
    fn components(&self, kinds: &[Dependency]) -> Vec<usize> {
        let count = self.edges.len();
        let (mut seen, mut finished) = (vec![false; count], Vec::with_capacity(count));
        let mut reversed = vec![Vec::new(); count];
        for root in 0..count {
            if std::mem::replace(&mut seen[root], true) {
                continue;
            }
            let mut stack = vec![(root, self.edges[root].iter())];
            while let Some((at, edges)) = stack.last_mut() {
                let Some(&(to, _)) = edges.find(|(_, kind)| kinds.contains(kind)) else {
                    finished.push(*at);
                    stack.pop();
                    continue;
                };
                reversed[to].push(*at);
                if !std::mem::replace(&mut seen[to], true) {
                    stack.push((to, self.edges[to].iter()));
                }
            }
        }
        let mut component = vec![usize::MAX; count];
        for &root in finished.iter().rev() {
            let mut stack = vec![root];
            while let Some(at) = stack.pop() {
                if component[at] == usize::MAX {
                    component[at] = root;
                    stack.extend(&reversed[at]);
                }
            }
        }
        component
    }

    /// A shortest path, without its last vertex.
    fn path(
        &self,
        from: usize,
        to: usize,
        kinds: &[Dependency],
        is_inside: impl Fn(usize) -> bool,
    ) -> Option<Vec<(usize, Dependency)>> {
        let mut reached_by = HashMap::new();
        let mut queue = VecDeque::from([from]);
        while !reached_by.contains_key(&to) {
            let at = queue.pop_front()?;
            for &(next, kind) in &self.edges[at] {
                if kinds.contains(&kind) && is_inside(next) && next != from {
                    reached_by.entry(next).or_insert_with(|| {
                        queue.push_back(next);
                        (at, kind)
                    });
                }
            }
        }
        let step = |at: &usize| reached_by.get(at).copied();
        let mut steps: Vec<_> = std::iter::successors(step(&to), |(at, _)| step(at)).collect();
        steps.reverse();
        Some(steps)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    #[test]
    fn a_cycle_is_found_if_and_only_if_there_is_one() {
        const VERTICES: usize = 7;
        let mut rng = Rng::new(1);
        for _ in 0..2000 {
            let mut graph = Graph::new(VERTICES);
            let mut reaches = [0u8; VERTICES];
            for _ in 0..rng.between(1, 12) {
                let [from, to] = [(); 2].map(|()| rng.below(VERTICES as u64) as usize);
                let kind = [WriteWrite, WriteRead, ReadWrite, RealTime][rng.below(4) as usize];
                graph.add(from, to, kind);
                reaches[from] |= u8::from(from != to) << to;
            }
            for via in 0..VERTICES {
                let further = reaches[via];
                reaches
                    .iter_mut()
                    .filter(|set| **set >> via & 1 == 1)
                    .for_each(|set| *set |= further);
            }
            let cycles = graph.cycles();
            assert_eq!(cycles.is_empty(), (0..VERTICES).all(|at| reaches[at] >> at & 1 == 0));
            for Cycle { steps, .. } in cycles {
                for (place, &(from, kind)) in steps.iter().enumerate() {
                    assert!(
                        graph.edges[from].contains(&(steps[(place + 1) % steps.len()].0, kind))
                    );
                }
            }
        }
    }

    #[test]
    fn a_long_cycle_does_not_overflow_the_stack() {
        let mut graph = Graph::new(100_000);
        (0..100_000).for_each(|at| graph.add(at, (at + 1) % 100_000, WriteWrite));
        let cycles = graph.cycles();
        assert_eq!((cycles.len(), cycles[0].anomaly, cycles[0].steps.len()), (1, "G0", 100_000));
    }
}
