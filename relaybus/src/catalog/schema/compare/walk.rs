//! Whether every value that one side writes is one that the other side reads, and where it is
//! not, what changed.

use std::collections::{HashMap, HashSet};

use serde_json::Value;

use super::alternatives::alternatives;
use super::change::{Audience, Severity};
use super::shape::{
    Alternative, List, Number, Object, Rules, has_form, has_kind, is_of_kind, is_same_kind,
};
use super::words::{in_words, range_in_words, rule_in_words, shown, subject};

/// Who reads whom.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    /// Consumers already deployed read what is written from now on.
    NewToDeployed,
    /// Consumers from now on read what is stored, and what publishers send that are not upgraded.
    OldToNew,
}

/// A place where a value would not be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Finding {
    pub(super) path: String,
    pub(super) what: String,
    pub(super) severity: Severity,
    pub(super) affects: Vec<(Audience, &'static str)>,
}

/// What consumers already deployed get from publishers of the new contract.
const NOT_DECODED_NEW: &str = "they cannot decode the new events";
/// What consumers of the new contract get from the old one.
const NOT_DECODED_STORED: &str = "they cannot decode those events";
const NOT_DECODED_SENT: &str = "consumers of this version cannot decode the events that they send";

/// Most findings of a comparison: a type that is used in many places may differ in all of them.
const MOST: usize = 200;
/// The longest path of different types that a comparison follows. It recurses along that path.
const MAX_DEPTH: usize = 200;
/// The most pairs of schemas that a comparison examines.
const MAX_STEPS: usize = 200_000;

type Pair = (String, String);

/// A comparison of one writer with one reader, in one direction.
pub(super) struct Walk<'s> {
    pub(super) direction: Direction,
    pub(super) writer: &'s Value,
    pub(super) reader: &'s Value,
    /// Pairs that are being compared: types may contain themselves.
    open: HashSet<Pair>,
    /// Pairs about which there is nothing to say: types are used in many places.
    fine: HashSet<Pair>,
    /// Whether the reader's object reads the writer's, for the pairs that a trial has decided.
    verdicts: HashMap<Pair, bool>,
    /// The entries of `fine` and `verdicts` that hold only if some open pair turns out to be fine.
    provisional: Vec<Pair>,
    /// How often a result has relied on an open pair.
    assumptions: usize,
    depth: usize,
    steps: usize,
    pub(super) found: Vec<Finding>,
}

impl<'s> Walk<'s> {
    /// Compares what `writer` writes with what `reader` reads, from the payload on. Returns `None` if that exceeds
    /// [`MAX_DEPTH`] or [`MAX_STEPS`].
    pub(super) fn compare(
        direction: Direction,
        writer: &'s Value,
        reader: &'s Value,
    ) -> Option<Vec<Finding>> {
        let mut walk = Self {
            direction,
            writer,
            reader,
            open: HashSet::new(),
            fine: HashSet::new(),
            verdicts: HashMap::new(),
            provisional: Vec::new(),
            assumptions: 0,
            depth: 0,
            steps: 0,
            found: Vec::new(),
        };
        walk.node("", writer, reader);
        (walk.steps <= MAX_STEPS).then_some(walk.found)
    }

    pub(super) fn limits() -> String {
        format!("exceeds the limit of {MAX_DEPTH} nested types or {MAX_STEPS} comparisons")
    }

    /// The result for payloads that [`Self::compare`] has given up on.
    pub(super) fn too_complex() -> Finding {
        let why = "this check cannot tell whether they can decode the events: simplify the type, or review the change by hand";
        Finding {
            path: String::new(),
            what: format!("the payload changed, and {}", Self::limits()),
            severity: Severity::Breaking,
            affects: vec![(Audience::DeployedConsumers, why)],
        }
    }

    /// What is older, and what is newer.
    pub(super) fn in_time<T>(&self, writer: T, reader: T) -> (T, T) {
        match self.direction {
            Direction::NewToDeployed => (reader, writer),
            Direction::OldToNew => (writer, reader),
        }
    }

    /// Says how an `aspect` of the value at `path` has changed, from its descriptions on both sides.
    pub(super) fn changed(&self, aspect: &str, path: &str, writer: &str, reader: &str) -> String {
        let (old, new) = self.in_time(writer, reader);
        format!("the {aspect} {} changed from {old} to {new}", subject(path))
    }

    fn affects(&self) -> &'static [(Audience, &'static str)] {
        match self.direction {
            Direction::NewToDeployed => &[(Audience::DeployedConsumers, NOT_DECODED_NEW)],
            Direction::OldToNew => &[
                (Audience::StoredEvents, NOT_DECODED_STORED),
                (Audience::DeployedPublishers, NOT_DECODED_SENT),
            ],
        }
    }

    pub(super) fn breaks(&mut self, path: &str, what: String) {
        self.report(path, what, Severity::Breaking, self.affects());
    }

    /// What the reader decodes, but not all of it.
    fn loses(&mut self, path: &str, what: String, why: &'static str) {
        let (readers, _) = self.affects()[0];
        self.report(path, what, Severity::Caution, &[(readers, why)]);
    }

    pub(super) fn report(
        &mut self,
        path: &str,
        what: String,
        severity: Severity,
        affects: &[(Audience, &'static str)],
    ) {
        self.found.push(Finding {
            path: path.to_owned(),
            what,
            severity,
            affects: affects.to_vec(),
        });
    }

    pub(super) fn node(&mut self, path: &str, writer: &Value, reader: &Value) {
        if self.depth >= MAX_DEPTH {
            self.steps = usize::MAX;
        }
        if self.found.len() >= MOST || self.steps > MAX_STEPS {
            return;
        }
        self.steps += 1;
        let pair = (writer.to_string(), reader.to_string());
        if self.fine.contains(&pair) {
            return self.rely_on_remembered();
        }
        let (found, assumptions) = (self.found.len(), self.assumptions);
        let is_compared = self.unless_open(&pair, |walk| {
            let writes = alternatives(writer, walk.writer);
            let reads = alternatives(reader, walk.reader);
            walk.depth += 1;
            walk.kinds(path, &writes, &reads);
            walk.depth -= 1;
        });
        if is_compared && self.found.len() == found {
            self.provisional
                .extend((self.assumptions > assumptions).then(|| pair.clone()));
            self.fine.insert(pair);
        }
    }

    /// Runs `compare`, unless the pair is already being compared. It is then assumed to be fine.
    fn unless_open(&mut self, pair: &Pair, compare: impl FnOnce(&mut Self)) -> bool {
        if !self.open.insert(pair.clone()) {
            self.assumptions += 1;
            return false;
        }
        compare(self);
        self.open.remove(pair)
    }

    /// A remembered result may be provisional, and then so is whatever uses it.
    fn rely_on_remembered(&mut self) {
        self.assumptions += usize::from(!self.provisional.is_empty());
    }

    fn kinds(&mut self, path: &str, writes: &[Alternative], reads: &[Alternative]) {
        if reads.contains(&Alternative::Anything) {
            return;
        }
        if writes
            .iter()
            .any(|alternative| !has_kind(alternative, reads))
        {
            let (old, new) = self.in_time(in_words(writes), in_words(reads));
            let what = if old == new {
                format!(
                    "{} has changed JSON Schema rules, which this compatibility check cannot analyze",
                    subject(path)
                )
            } else {
                format!("{} changed from {old} to {new}", subject(path))
            };
            return self.breaks(path, what);
        }
        for (index, alternative) in writes.iter().enumerate() {
            match alternative {
                Alternative::Null if !reads.contains(&Alternative::Null) => {
                    let what: &str = match self.direction {
                        Direction::NewToDeployed => "may be null now",
                        Direction::OldToNew => "may no longer be null",
                    };
                    self.breaks(path, format!("{} {what}", subject(path)));
                }
                Alternative::Values(values) => self.values(path, values, reads),
                Alternative::Number(_) | Alternative::Text(_) | Alternative::List(_) => {
                    let before = writes[..index]
                        .iter()
                        .filter(|other| is_same_kind(alternative, other))
                        .count();
                    self.plain(path, alternative, before, reads);
                }
                Alternative::Object(_)
                | Alternative::Null
                | Alternative::Boolean
                | Alternative::Anything
                | Alternative::Opaque(_) => {}
            }
        }
        self.variants(path, writes, reads);
    }

    /// A kind whose alternatives have no names: any that reads it will do, and else it is compared
    /// with the one in its place.
    fn plain(&mut self, path: &str, given: &Alternative, place: usize, reads: &[Alternative]) {
        let of_kind: Vec<&Alternative> = reads
            .iter()
            .filter(|wanted| is_same_kind(given, wanted))
            .collect();
        let is_read =
            |wanted: &&Alternative| self.trial(|walk| walk.pair(path, given, wanted)).is_empty();
        if of_kind.len() > 1 && of_kind.iter().any(is_read) {
            return;
        }
        if let Some(wanted) = of_kind.get(place).or(of_kind.first()) {
            self.pair(path, given, wanted);
        }
    }

    fn pair(&mut self, path: &str, given: &Alternative, wanted: &Alternative) {
        match (given, wanted) {
            (Alternative::Number(given), Alternative::Number(wanted)) => {
                self.number(path, given, wanted)
            }
            (Alternative::Text(given), Alternative::Text(wanted)) => {
                self.rules(path, given, wanted)
            }
            (Alternative::List(given), Alternative::List(wanted)) => self.list(path, given, wanted),
            _ => {}
        }
    }

    /// What would be found, without finding it.
    fn trial(&mut self, work: impl FnOnce(&mut Self)) -> Vec<Finding> {
        let (found, provisional) = (std::mem::take(&mut self.found), self.provisional.len());
        work(self);
        if !self.found.is_empty() {
            for pair in self.provisional.split_off(provisional) {
                self.fine.remove(&pair);
                self.verdicts.remove(&pair);
            }
        }
        std::mem::replace(&mut self.found, found)
    }

    fn values(&mut self, path: &str, values: &[Value], reads: &[Alternative]) {
        let is_read = |value: &Value| {
            reads
                .iter()
                .any(|kind| is_of_kind(value, kind) && !has_form(kind))
        };
        for value in values.iter().filter(|value| !is_read(value)) {
            self.case(path, &format!("the value {}", shown(value)));
        }
    }

    /// A value or variant of an enum that the reader does not have.
    pub(super) fn case(&mut self, path: &str, case: &str) {
        let place = subject(path);
        match self.direction {
            Direction::OldToNew => self.breaks(path, format!("{case} of {place} was removed")),
            Direction::NewToDeployed => {
                let why = "they cannot decode events that contain it: upgrade consumers before any publisher sends it";
                let what = format!("{case} of {place} was added");
                let affects = [(Audience::DeployedConsumers, why)];
                self.report(path, what, Severity::Caution, &affects);
            }
        }
    }

    fn number(&mut self, path: &str, number: &Number, wanted: &Number) {
        if number.range.0 < wanted.range.0 || number.range.1 > wanted.range.1 {
            let (given, wanted) = (range_in_words(number), range_in_words(wanted));
            self.breaks(path, self.changed("range of", path, &given, &wanted));
        }
        let is = |number: &Number, format: &str| {
            number.rules.get("format").is_some_and(|it| it == format)
        };
        let drops_digits = is(number, "double") && is(wanted, "float");
        let mut others = wanted.rules.clone();
        if number.whole || is(wanted, "double") || is(wanted, "float") {
            others.remove("format");
        }
        if drops_digits {
            let what = self.changed("precision of", path, "double", "float");
            self.loses(path, what, "they decode the number with less precision");
        }
        self.rules(path, &number.rules, &others);
    }

    /// Rules of the reader that the writer does not keep.
    pub(super) fn rules(&mut self, path: &str, writer: &Rules, reader: &Rules) {
        for (rule, wanted) in reader {
            let given = writer.get(rule);
            let pair = (given.and_then(Value::as_f64), wanted.as_f64());
            let is_kept = match pair {
                (Some(given), Some(wanted)) if rule.starts_with("min") => given >= wanted,
                (Some(given), Some(wanted)) if rule.starts_with("max") => given <= wanted,
                _ => given == Some(wanted) || (rule.starts_with("min") && wanted == 0),
            };
            if !is_kept {
                let given = given.map_or_else(|| "none".to_owned(), shown);
                let aspect: String = format!("{} of", rule_in_words(rule));
                self.breaks(path, self.changed(&aspect, path, &given, &shown(wanted)));
            }
        }
    }

    fn list(&mut self, path: &str, writer: &List, reader: &List) {
        let mut rules = reader.rules.clone();
        // A set is written as a list, and reads any list.
        if let Some(unique) = rules
            .remove("uniqueItems")
            .filter(|unique| Some(unique) != writer.rules.get("uniqueItems"))
        {
            let what = self.changed("uniqueness of", path, "none", &shown(&unique));
            self.loses(path, what, "they drop duplicate elements when decoding");
        }
        self.rules(path, &writer.rules, &rules);
        let at = |list: &List, index: usize| list.first.get(index).or(list.items.as_ref()).cloned();
        for index in 0..writer.first.len().max(reader.first.len()) {
            if let (Some(given), Some(wanted)) = (at(writer, index), at(reader, index)) {
                self.node(&format!("{path}[{index}]"), &given, &wanted);
            }
        }
        let anything = Value::Bool(true);
        let given = writer
            .items
            .as_ref()
            .or((!writer.rules.contains_key("maxItems")).then_some(&anything));
        if let (Some(given), Some(wanted)) = (given, &reader.items) {
            self.node(&format!("{path}[]"), given, wanted);
        }
    }

    /// Compares two objects, once: a type may be a part of itself.
    pub(super) fn object(&mut self, path: &str, writer: &Object, reader: &Object) {
        let pair = (format!("{writer:?}"), format!("{reader:?}"));
        self.unless_open(&pair, |walk| walk.fields(path, writer, reader));
    }

    /// Whether the reader would read it, with nothing to say about it.
    pub(super) fn reads(&mut self, given: &Object, wanted: &Object) -> bool {
        let pair = (format!("{given:?}"), format!("{wanted:?}"));
        if let Some(&reads) = self.verdicts.get(&pair) {
            self.rely_on_remembered();
            return reads;
        }
        let assumptions = self.assumptions;
        let found = self.trial(|walk| walk.object("", given, wanted));
        let reads = found
            .iter()
            .all(|finding| finding.severity == Severity::Compatible);
        self.provisional
            .extend((reads && self.assumptions > assumptions).then(|| pair.clone()));
        self.verdicts.insert(pair, reads);
        reads
    }
}
