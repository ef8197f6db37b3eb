//! A breadth-first search of every reachable state, which reports the shortest trace to a violation. States are stored
//! as 128-bit hashes.
//!
//! There are two kinds of violation. A *broken* invariant is detected at the step that breaks it. A *stuck* state is
//! one from which no sequence of *helpful* steps (no crash, freeze or lost response) finishes all work. Stuck states
//! are found after the search, by walking back from the states in which all work is finished.

use std::collections::HashMap;
use std::fmt::{Display, Write as _};
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::time::{Duration, Instant};

/// A protocol in one configuration.
pub(crate) trait Model {
    type State: Hash + Display;
    type Step: Display;

    fn start(&self) -> Self::State;

    /// Whether all work is done.
    fn has_ended(&self, state: &Self::State) -> bool;

    /// Adds every step that is possible.
    fn successors(&self, state: &Self::State, found: &mut Vec<Next<Self::Step, Self::State>>);
}

/// A step, and the state that results from it.
pub(crate) struct Next<Step, State> {
    pub(crate) step: Step,
    pub(crate) state: State,
    /// Whether progress may depend on this step. This is false for faults such as a crash.
    pub(crate) helpful: bool,
    pub(crate) broken: Option<&'static str>,
}

/// What a search found.
#[derive(Clone, Debug)]
pub struct Report {
    /// The name of the configuration.
    pub name: String,
    /// States that were reached.
    pub states: usize,
    /// How long the search took.
    pub time: Duration,
    /// Whether the search visited every reachable state.
    pub complete: bool,
    /// The first violation, if there is one.
    pub fault: Option<Fault>,
}

/// A violation of an invariant.
#[derive(Clone, Debug)]
pub struct Fault {
    /// The invariant that was violated.
    pub rule: &'static str,
    /// The steps from the start, and the state at the end.
    pub trace: String,
    /// The number of steps in the trace.
    pub steps: usize,
}

/// The liveness invariant: all work can be finished from every state.
pub const STUCK: &str = "nothing is stuck for ever";

/// Two independent multiply-and-fold hashes of 64 bits. Nearly every field is one byte, so the bytes are collected and then
/// hashed eight at a time.
struct Fingerprint<'a> {
    bytes: &'a mut [u8; 512],
    length: usize,
}

impl Fingerprint<'_> {
    fn of(state: &impl Hash) -> u128 {
        let mut hasher = Fingerprint {
            bytes: &mut [0; 512],
            length: 0,
        };
        state.hash(&mut hasher);
        let [high, low] = hasher.halves();
        u128::from(high) << 64 | u128::from(low)
    }

    fn halves(&self) -> [u64; 2] {
        let (mut high, mut low) = (0x9e37_79b9_7f4a_7c15, 0xc2b2_ae3d_27d4_eb4f_u64);
        let (words, _) = self.bytes[..self.length.next_multiple_of(8)].as_chunks();
        let words = words.iter().copied().map(u64::from_le_bytes);
        for word in words.chain([self.length as u64]) {
            high = fold(high ^ word, 0xff51_afd7_ed55_8ccd);
            low = fold(low.rotate_left(29) ^ word, 0x8ebc_6af0_9c88_c6e3);
        }
        [high, low]
    }
}

fn fold(a: u64, b: u64) -> u64 {
    let [low, high] = split(u128::from(a) * u128::from(b));
    low ^ high ^ a.rotate_left(32)
}

fn split(wide: u128) -> [u64; 2] {
    let bytes = wide.to_le_bytes();
    let half = |from: usize| {
        let mut part = [0; 8];
        part.copy_from_slice(&bytes[from..from + 8]);
        u64::from_le_bytes(part)
    };
    [half(0), half(8)]
}

impl Hasher for Fingerprint<'_> {
    fn finish(&self) -> u64 {
        self.halves()[0]
    }

    fn write(&mut self, bytes: &[u8]) {
        let end = self.length + bytes.len();
        self.bytes[self.length..end].copy_from_slice(bytes);
        self.length = end;
    }

    /// Lengths and the discriminants of enums are small, so they take one byte.
    #[inline]
    fn write_usize(&mut self, number: usize) {
        let byte = u8::try_from(number).unwrap_or(u8::MAX);
        self.write_u8(byte);
        if byte == u8::MAX {
            self.write_u64(number as u64);
        }
    }
}

/// A pass-through hasher, because fingerprints are already hashes.
#[derive(Default)]
struct Same(u64);

impl Hasher for Same {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.0 ^= u64::from_le_bytes(word);
        }
    }
}

struct Graph {
    index: HashMap<u128, u32, BuildHasherDefault<Same>>,
    parents: Vec<u32>,
    /// The steps that are not faults, as pairs of source and target state.
    edges: Vec<(u32, u32)>,
    ended: Vec<u32>,
}

impl Graph {
    /// Inserts a state, and returns its index and whether it is new.
    fn place(&mut self, state: &impl Hash, parent: u32) -> (u32, bool) {
        let next = u32::try_from(self.parents.len()).unwrap_or(u32::MAX);
        let place = *self.index.entry(Fingerprint::of(state)).or_insert(next);
        if place == next {
            self.parents.push(parent);
        }
        (place, place == next)
    }

    /// The first state from which no fault-free path finishes all work.
    fn first_stuck(&self) -> Option<u32> {
        let count = self.parents.len();
        let mut starts = vec![0_u32; count + 2];
        for &(_, to) in &self.edges {
            starts[to as usize + 2] += 1;
        }
        for place in 2..starts.len() {
            starts[place] += starts[place - 1];
        }
        let mut back = vec![0_u32; self.edges.len()];
        for &(from, to) in &self.edges {
            let slot = &mut starts[to as usize + 1];
            back[*slot as usize] = from;
            *slot += 1;
        }
        let mut live = vec![false; count];
        let mut open = self.ended.clone();
        for &place in &open {
            live[place as usize] = true;
        }
        while let Some(place) = open.pop() {
            for &from in &back[starts[place as usize] as usize..starts[place as usize + 1] as usize]
            {
                if !live[from as usize] {
                    live[from as usize] = true;
                    open.push(from);
                }
            }
        }
        live.iter()
            .position(|&live| !live)
            .and_then(|place| u32::try_from(place).ok())
    }
}

/// Searches at most `limit` states of a configuration.
pub(crate) fn explore(model: &impl Model, name: String, limit: usize) -> Report {
    let began = Instant::now();
    let mut graph = Graph {
        index: HashMap::default(),
        parents: Vec::new(),
        edges: Vec::new(),
        ended: Vec::new(),
    };
    let start = model.start();
    graph.place(&start, u32::MAX);
    let (mut level, mut here) = (vec![start], 0_u32);
    let mut next_level = Vec::new();
    let mut found = Vec::new();
    let mut fault = None;
    let mut complete = true;
    'search: while !level.is_empty() {
        for state in level.drain(..) {
            if model.has_ended(&state) {
                graph.ended.push(here);
            } else if graph.parents.len() >= limit {
                // The limit is reached, so assume that this state's successors are correct.
                graph.ended.push(here);
                complete = false;
                here += 1;
                continue;
            }
            found.clear();
            model.successors(&state, &mut found);
            for next in found.drain(..) {
                if let Some(rule) = next.broken {
                    fault = Some(traced(model, &graph, here, rule, Some(next)));
                    break 'search;
                }
                let (place, new) = graph.place(&next.state, here);
                if next.helpful && place != here {
                    graph.edges.push((here, place));
                }
                if new {
                    next_level.push(next.state);
                }
            }
            here += 1;
        }
        std::mem::swap(&mut level, &mut next_level);
    }
    if fault.is_none() {
        fault = graph
            .first_stuck()
            .map(|place| traced(model, &graph, place, STUCK, None));
    }
    Report {
        name,
        states: graph.parents.len(),
        time: began.elapsed(),
        complete,
        fault,
    }
}

/// Builds a violation's trace by replaying the steps from the start to the state `to`, followed by `last`.
fn traced<M: Model>(
    model: &M,
    graph: &Graph,
    to: u32,
    rule: &'static str,
    last: Option<Next<M::Step, M::State>>,
) -> Fault {
    let mut path = vec![to];
    while let Some(&parent) = path
        .last()
        .and_then(|&place| graph.parents.get(place as usize))
    {
        if parent == u32::MAX {
            break;
        }
        path.push(parent);
    }
    path.reverse();
    let mut text = String::new();
    let mut state = model.start();
    let mut steps = path.len() - 1;
    for (number, &place) in path.iter().enumerate().skip(1) {
        let mut found = Vec::new();
        model.successors(&state, &mut found);
        let wanted =
            |next: &Next<_, _>| graph.index.get(&Fingerprint::of(&next.state)) == Some(&place);
        let Some(next) = found.into_iter().find(wanted) else {
            break;
        };
        let _ = writeln!(text, "{number:>3}  {}", next.step);
        state = next.state;
    }
    if let Some(last) = last {
        steps += 1;
        let _ = writeln!(text, "{steps:>3}  {}", last.step);
        state = last.state;
    }
    let _ = write!(text, "{state}");
    Fault {
        rule,
        trace: text,
        steps,
    }
}
