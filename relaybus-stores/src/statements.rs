//! Builds the statements of an SQL store from templates in `.sql` files. Each template is expanded once, and its named
//! parameters are replaced with numbered ones.
//!
//! A file holds the templates for one subject. They are SQL with the following additions, in both SQL stores:
//!
//! | Syntax | Meaning |
//! | --- | --- |
//! | `-- name: claim` | starts the template `claim`, which ends at the next name |
//! | `:now` | a named parameter |
//! | `{events}` | the name of one of the store's tables |
//! | `{>done}` | includes the template `done` |
//! | `{#keyed} .. {/keyed}` | a section that is kept only if the statement is built with the *part* (option) `keyed` |
//! | `{^keyed} .. {/keyed}` | a section that is kept only if the statement is built without that part |
//! | `{#rows ", "} .. {/rows}` | a section that is repeated once per row, with a comma as the separator |
//! | `:rows.id` | a parameter in a repeated section, bound separately for each row |
//! | `-- binds: owner rows now` | the order of the binds, if it differs from their order in the template |
//!
//! Comments take whole lines and are not sent to the database. A colon does not start a parameter in a string, in a
//! cast (`::int`) or directly after a word (`list[first:last]`).
//!
//! The caller binds values by name, in the order in which the parameters first appear in the template, unless a `binds`
//! line sets another order. Builds with debug assertions compare the names whenever a statement is sent. A missing,
//! extra or misplaced bind therefore fails the first test that runs the statement, at no cost to release builds.

use std::collections::HashMap;
use std::sync::Arc;

/// The optional sections (`{#name} .. {/name}`) of an SQL template to include in a statement, each with its name and
/// its number of repetitions.
pub(crate) type Parts<'a> = &'a [(&'a str, usize)];

/// An expanded SQL statement with numbered parameters, ready to be sent.
#[derive(Clone, Debug)]
pub(crate) struct Statement {
    name: &'static str,
    text: Arc<str>,
    /// The names of the statement's parameters, in bind order. Empty in builds without debug assertions.
    binds: Arc<[String]>,
}

impl Statement {
    /// Returns the SQL. With debug assertions, this first checks that the names in `bound` match the statement's
    /// parameters.
    pub(crate) fn checked_sql(&self, bound: &BoundNames) -> Arc<str> {
        debug_assert!(
            bound.matches(&self.binds),
            "`{}` takes the binds {:?} and was given {:?}",
            self.name,
            self.binds,
            bound.0
        );
        Arc::clone(&self.text)
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }
}

/// The names of the values that a caller has bound, in order. They are recorded only with debug assertions.
#[derive(Debug, Default)]
pub(crate) struct BoundNames(Vec<&'static str>);

/// The bind name for padding. A statement that repeats a section once per row, as a multi-row `INSERT` does, may have
/// room for more rows than the caller has, and the unused rows are bound as nulls under this name. The debug check of
/// bind names accepts it for any parameter of such a section.
pub(crate) const FILLER: &str = "";

impl BoundNames {
    pub(crate) fn push(&mut self, name: &'static str) {
        if cfg!(debug_assertions) {
            self.0.push(name);
        }
    }

    fn matches(&self, binds: &[String]) -> bool {
        let same = |(bound, bind): (&&str, &String)| {
            bound == bind || (*bound == FILLER && bind.contains('.'))
        };
        self.0.len() == binds.len() && self.0.iter().zip(binds).all(same)
    }
}

/// All SQL templates of a store, by name, with the table names already filled in.
#[derive(Debug)]
pub(crate) struct Templates {
    templates: HashMap<&'static str, Template>,
    /// The optional template sections (`{#name} .. {/name}`) that are included in every statement.
    always: Vec<&'static str>,
    /// Whether a parameter may be written as an anonymous `?` instead of `$n`.
    allows_anonymous: bool,
}

#[derive(Debug)]
struct Template {
    name: &'static str,
    body: String,
    /// The order in which callers bind the parameters, from the template's `-- binds:` line. If it is empty, they are
    /// bound in the order of their first appearance.
    order: Vec<&'static str>,
}

impl Templates {
    /// Parses the templates in `files`. `table` returns the replacement for a placeholder such as `{events}`.
    pub(crate) fn new(
        files: &[&'static str],
        always: Vec<&'static str>,
        table: impl Fn(&str) -> String,
    ) -> Self {
        let templates = files
            .iter()
            .flat_map(|file| file.split("-- name: ").skip(1))
            .map(|text| Template::new(text, &table));
        Self {
            templates: templates.map(|text| (text.name, text)).collect(),
            always,
            allows_anonymous: false,
        }
    }

    /// Writes a parameter as an anonymous `?` if it is used once and appears in bind order. This is for SQLite, where
    /// binding a numbered parameter requires a linear search through all parameters.
    #[cfg(feature = "sqlite")]
    pub(crate) fn with_anonymous_parameters(mut self) -> Self {
        self.allows_anonymous = true;
        self
    }

    /// Builds a statement from the SQL template `name`, including the optional sections (`{#part} .. {/part}`) that
    /// `parts` lists.
    pub(crate) fn statement(&self, name: &str, parts: Parts<'_>) -> Statement {
        let text = self.templates.get(name);
        let whole = text.and_then(|text| self.expand(&text.body, parts));
        debug_assert!(
            whole.is_some(),
            "cannot build the SQL statement `{name}`: it is undefined, includes an undefined statement, or has an unclosed section"
        );
        let order = text.map_or(&[][..], |text| &text.order);
        let (text_name, whole) = (text.map_or("", |text| text.name), whole.unwrap_or_default());
        self.number(text_name, whole.trim(), order)
    }

    /// Expands the includes and the optional or repeated sections in `body`. Returns `None` if an included template is
    /// undefined or a tag is not closed.
    fn expand(&self, body: &str, parts: Parts<'_>) -> Option<String> {
        let mut text = String::with_capacity(body.len());
        let mut rest = body;
        while let Some((before, tag)) = rest.split_once('{') {
            text.push_str(before);
            rest = match tag.as_bytes().first() {
                Some(b'>') => {
                    let (name, behind) = tag[1..].split_once('}')?;
                    text.push_str(
                        self.expand(&self.templates.get(name)?.body, parts)?
                            .trim_end(),
                    );
                    behind
                }
                Some(b'#' | b'^') => {
                    let (head, behind) = tag.split_once('}')?;
                    let (part, between) = head[1..].split_once(' ').unwrap_or((&head[1..], ""));
                    let (inner, behind) = behind.split_once(&format!("{{/{part}}}"))?;
                    let times = match (self.times(part, parts), head.starts_with('^')) {
                        (times, false) => times,
                        (times, true) => usize::from(times == 0),
                    };
                    if times > 0 {
                        let inner = self.expand(inner, parts)?;
                        text.push_str(
                            &repeated(&inner, part, times).join(between.trim_matches('"')),
                        );
                    }
                    behind
                }
                // This brace starts no template tag (`{>`, `{#` or `{^`), so it is literal SQL, such as the empty array
                // `'{}'`.
                _ => {
                    text.push('{');
                    tag
                }
            };
        }
        text.push_str(rest);
        Some(text)
    }

    fn times(&self, part: &str, parts: Parts<'_>) -> usize {
        let enabled = parts.iter().find(|(name, _)| *name == part);
        enabled.map_or(usize::from(self.always.contains(&part)), |(_, times)| {
            *times
        })
    }

    /// Replaces the named parameters in `text` with numbered ones. The parameters in `order` get the first numbers.
    fn number(&self, name: &'static str, text: &str, order: &[&str]) -> Statement {
        let found = parameters(text);
        let mut named: Vec<&str> = Vec::new();
        // Maps each parameter's name to its number and to how often it is used.
        let mut numbers: HashMap<&str, (usize, usize)> = HashMap::with_capacity(found.len());
        let ordered = order
            .iter()
            .flat_map(|&first| found.iter().filter(move |(_, name)| is_named(name, first)));
        for (_, name) in ordered.chain(&found) {
            numbers.entry(name).or_insert_with(|| {
                named.push(name);
                (named.len(), 0)
            });
        }
        for (_, name) in &found {
            numbers.entry(name).and_modify(|(_, uses)| *uses += 1);
        }
        let mut numbered = String::with_capacity(text.len());
        let (mut end, mut plain) = (0, 0);
        for (start, name) in &found {
            numbered.push_str(&text[end..*start]);
            // SQLite plans a comparison with the value of a bare parameter, and then prepares the statement at every execution.
            if self.allows_anonymous && numbered.ends_with("= ") {
                numbered.push('+');
            }
            let (number, uses) = numbers.get(name).copied().unwrap_or_default();
            if self.allows_anonymous && uses == 1 && number == plain + 1 {
                plain += 1;
                numbered.push('?');
            } else {
                numbered.push_str(&format!("${number}"));
            }
            end = start + 1 + name.len();
        }
        numbered.push_str(&text[end..]);
        let compared = named.into_iter().filter(|_| cfg!(debug_assertions));
        Statement {
            name,
            text: numbered.into(),
            binds: compared.map(without_index).collect(),
        }
    }

    /// Returns the names of the templates that none of `statements` was built from, and that no template includes.
    #[cfg(test)]
    pub(crate) fn unused<'s>(
        &self,
        statements: impl IntoIterator<Item = &'s Statement>,
    ) -> Vec<&'static str> {
        let sent: Vec<&str> = statements.into_iter().map(|sent| sent.name).collect();
        let is_included = |name: &str| {
            let tag = format!("{{>{name}}}");
            self.templates.values().any(|text| text.body.contains(&tag))
        };
        let names = self.templates.keys().copied();
        names
            .filter(|name| !sent.contains(name) && !is_included(name))
            .collect()
    }
}

impl Template {
    fn new(text: &'static str, table: &impl Fn(&str) -> String) -> Self {
        let (name, lines) = text.split_once('\n').unwrap_or((text, ""));
        let binds = lines
            .lines()
            .filter_map(|line| line.strip_prefix("-- binds: "));
        let is_sql = |line: &&str| !line.trim_start().starts_with("--");
        let sql = lines.lines().filter(is_sql);
        let body: String = sql.flat_map(|line| [line, "\n"]).collect();
        Self {
            name: name.trim(),
            body: with_tables(&body, table),
            order: binds.flat_map(str::split_whitespace).collect(),
        }
    }
}

/// Replaces each placeholder such as `{events}` with the name that `table` returns for it.
pub(crate) fn with_tables(body: &str, table: &impl Fn(&str) -> String) -> String {
    let mut text = String::with_capacity(body.len());
    let mut rest = body;
    while let Some((before, tag)) = rest.split_once('{') {
        text.push_str(before);
        rest = match tag.split_once('}') {
            Some((word, behind)) if !word.is_empty() && word.bytes().all(is_word) => {
                text.push_str(&table(word));
                behind
            }
            _ => {
                text.push('{');
                tag
            }
        };
    }
    text.push_str(rest);
    text
}

/// Returns `times` copies of the section `inner`. The parameters of the section get the index of the repetition, so
/// that `:rows.id` becomes `:rows.0.id`, `:rows.1.id` and so on.
fn repeated(inner: &str, part: &str, times: usize) -> Vec<String> {
    let own = format!(":{part}.");
    let copy = |index: usize| inner.replace(&own, &format!("{own}{index}."));
    (0..times).map(copy).collect()
}

/// Whether `word` refers to the parameter `name`. `word` is an entry of a template's `-- binds:` line, which sets the
/// bind order. It names either one parameter, or a repeated section such as `rows` and thereby all its parameters, such
/// as `rows.0.id`.
fn is_named(name: &str, word: &str) -> bool {
    if word.contains('.') {
        without_index(name) == word
    } else {
        name.split('.').next() == Some(word)
    }
}

fn without_index(name: &str) -> String {
    let is_name = |word: &&str| !word.starts_with(|first: char| first.is_ascii_digit());
    let words: Vec<&str> = name.split('.').filter(is_name).collect();
    words.join(".")
}

/// Returns the byte offset and the name of each `:name` parameter in `text`.
fn parameters(text: &str) -> Vec<(usize, &str)> {
    let bytes = text.as_bytes();
    let length = |from: usize, is_in: &dyn Fn(u8) -> bool| {
        let rest = bytes.get(from..).unwrap_or_default();
        rest.iter().take_while(|&&byte| is_in(byte)).count()
    };
    let (mut found, mut at, mut before) = (Vec::new(), 0, b' ');
    while let Some(&byte) = bytes.get(at) {
        let end = match byte {
            b'\'' | b'"' => (at + 2 + length(at + 1, &|next| next != byte)).min(bytes.len()),
            b':' if before != b':' && !is_word(before) => {
                let end = at + 1 + length(at + 1, &|next| is_word(next) || next == b'.');
                if end > at + 1 {
                    found.push((at, &text[at + 1..end]));
                }
                end
            }
            _ => at + 1,
        };
        before = bytes[end - 1];
        at = end;
    }
    found
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

/// Declares a struct with one field for each statement of a store. A field is built from the template of the same name.
/// To build several statements from one template, write `field = template + part + part`, where each part is a section
/// to enable.
macro_rules! statements {
    ($(#[$doc:meta])* $name:ident { $($field:ident $(= $text:ident $(+ $part:ident)*)?;)* }) => {
        $(#[$doc])*
        #[derive(Debug)]
        pub(super) struct $name {
            $(pub(super) $field: $crate::statements::Statement,)*
        }

        impl $name {
            pub(super) fn new(templates: &$crate::statements::Templates) -> Self {
                Self {
                    $($field: templates.statement(
                        [$(stringify!($text),)? stringify!($field)][0],
                        &[$($((stringify!($part), 1),)*)?],
                    ),)*
                }
            }

            /// Returns every statement together with the name of its field.
            #[allow(dead_code, reason = "some are only asked for in tests")]
            pub(super) fn all(&self) -> Vec<(&'static str, &$crate::statements::Statement)> {
                vec![$((stringify!($field), &self.$field),)*]
            }
        }
    };
}

pub(crate) use statements;

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "\
-- name: claim
-- What a `{part}` isn't: sent.
SELECT a::int, b[first:last], ':no', '{}' FROM {events}
WHERE id = :id AND at <= :now{#keyed} AND key = :key{/keyed}{^keyed} AND key IS NULL{/keyed} {>tail}
-- name: tail
ORDER BY :now, at LIMIT :limit
-- name: insert
-- binds: rows now
INSERT INTO {events} SELECT :now, * FROM (VALUES {#rows \", \"}(:rows.id, :rows.key){/rows}) WHERE at > :now AND :last;
-- name: never
SELECT 1
";

    fn templates() -> Templates {
        Templates::new(&[FILE], vec![], |table| format!("\"app\".{table}"))
    }

    fn bound(names: &[&'static str]) -> BoundNames {
        let mut bound = BoundNames::default();
        names.iter().for_each(|name| bound.push(name));
        bound
    }

    #[test]
    fn parameters_are_numbered_in_order_of_first_use() {
        assert_eq!(
            templates().statement("claim", &[]).text(),
            "SELECT a::int, b[first:last], ':no', '{}' FROM \"app\".events\n\
             WHERE id = $1 AND at <= $2 AND key IS NULL ORDER BY $2, at LIMIT $3"
        );
        let keyed = templates().statement("claim", &[("keyed", 1)]);
        assert!(
            keyed
                .text()
                .contains("$2 AND key = $3 ORDER BY $2, at LIMIT $4"),
            "{keyed:?}"
        );
    }

    #[test]
    fn each_row_gets_its_own_parameters_in_the_declared_order() {
        assert_eq!(
            templates().statement("insert", &[("rows", 2)]).text(),
            "INSERT INTO \"app\".events SELECT $5, * FROM (VALUES ($1, $2), ($3, $4)) WHERE at > $5 AND $6;"
        );
    }

    #[cfg(feature = "sqlite")]
    #[test]
    fn parameters_that_appear_in_order_are_written_without_numbers() {
        let templates = templates().with_anonymous_parameters();
        assert_eq!(
            templates.statement("insert", &[("rows", 2)]).text(),
            "INSERT INTO \"app\".events SELECT $5, * FROM (VALUES (?, ?), (?, ?)) WHERE at > $5 AND $6;"
        );
    }

    #[test]
    fn bound_values_must_match_the_parameters_in_name_count_and_order() {
        let insert = templates().statement("insert", &[("rows", 2)]);
        let matches = |names| bound(names).matches(&insert.binds);
        assert!(matches(&[
            "rows.id", "rows.key", "rows.id", "rows.key", "now", "last"
        ]));
        assert!(matches(&[
            "rows.id", "rows.key", FILLER, FILLER, "now", "last"
        ]));
        assert!(!matches(&[
            "rows.id", "rows.key", FILLER, FILLER, "last", "now"
        ]));
        assert!(!matches(&[
            "rows.id", "rows.key", FILLER, FILLER, FILLER, "last"
        ]));
        assert!(!matches(&["rows.id", "rows.key", "now", "last"]));
    }

    #[test]
    fn an_unused_template_is_reported() {
        let templates = templates();
        let sent = [
            templates.statement("claim", &[]),
            templates.statement("insert", &[]),
        ];
        assert_eq!(templates.unused(&sent), ["never"]);
    }

    #[test]
    #[should_panic(expected = "cannot build the SQL statement `clam`")]
    fn an_unknown_template_name_panics() {
        templates().statement("clam", &[]);
    }
}
