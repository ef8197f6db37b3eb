//! The startup check for catalogs and modules, which covers what the compiler cannot check. It reports every missing
//! handler and route in one error, before any I/O.

use super::role::Needed;
use super::{CatalogRole, Contract, EventMeta};
use crate::engine::Handlers;
use crate::error::{Error, Result};
use crate::event::EventType;
use crate::registry::Entry;

/// What was declared to a bus.
#[derive(Debug, Default)]
pub(crate) struct Declarations {
    roles: Vec<CatalogRole>,
    modules: Vec<Contract>,
    /// Whether the bus took the handlers that are linked into the program.
    pub(crate) discovers: bool,
}

/// The lines of the error.
#[derive(Default)]
struct Gaps {
    lines: Vec<String>,
    misses_handler: bool,
}

impl Declarations {
    pub(crate) fn add_role(&mut self, role: CatalogRole) -> Result<()> {
        self.roles.push(role);
        match role.repeated() {
            Some(event) => Err(Error::configuration(format!(
                "the `.catalog(..)` declaration for `{}` lists the event `{}` twice: keep one",
                role.catalog, event.name
            ))),
            None => Ok(()),
        }
    }

    /// Adds a module, once; the registry and the application may both name it.
    pub(crate) fn add_module(&mut self, module: Contract) {
        let is_known =
            |other: &Contract| (other.name, other.location) == (module.name, module.location);
        if !self.modules.iter().any(is_known) {
            self.modules.push(module);
        }
    }

    /// Lists every event without what it needs. A handler that was left out on purpose is
    /// missed by no module.
    pub(crate) fn check(
        &self,
        handlers: &Handlers,
        is_left_out: &dyn Fn(&str) -> bool,
    ) -> Result<()> {
        let mut gaps = Gaps::default();
        for role in &self.roles {
            gaps.check_role(role, handlers);
        }
        // The registry has no order.
        let mut modules: Vec<&Contract> = self.modules.iter().collect();
        modules.sort_by_key(|module| module.name);
        for module in modules {
            gaps.check_module(module, handlers, is_left_out);
        }
        if gaps.lines.is_empty() {
            Ok(())
        } else {
            Err(Error::configuration(self.message(&gaps)))
        }
    }

    fn message(&self, gaps: &Gaps) -> String {
        let is_bare =
            self.modules.is_empty() && self.roles.iter().all(|role| role.needed == Needed::Either);
        let mut message = String::from(if is_bare {
            "Catalog events without a handler or route:"
        } else {
            "Catalog events this service does not cover:"
        });
        for line in &gaps.lines {
            message.push_str("\n  - ");
            message.push_str(line);
        }
        if gaps.misses_handler {
            message.push_str(if self.discovers {
                "\nA crate that is never referenced is not linked, so its handlers are not discovered: add \
                 `use the_crate as _;` where you build the bus"
            } else {
                "\nThis bus has only the handlers that were registered explicitly: add more with \
                 `.handlers(handlers![..])`, or call `.discover_handlers()`"
            });
        }
        message
    }
}

impl Gaps {
    fn check_role(&mut self, role: &CatalogRole, handlers: &Handlers) {
        for event in role.events() {
            let (name, method) = (name_of(role.catalog, event), event.method);
            let (has_handler, has_route) =
                (has_handler(event, handlers), has_route(event, handlers));
            match role.needed {
                Needed::Handler if !has_handler => {
                    self.add_handler(format!(
                        "{name}: consumed here, needs handler method {method}"
                    ));
                }
                Needed::Route if !has_route => {
                    let why = if has_handler {
                        " (a local handler does not deliver it to other services)"
                    } else {
                        ""
                    };
                    self.add(format!(
                    "{name}: this service produces the event, but has no route that sends it to a transport{why}"
                ));
                }
                Needed::Either if !has_handler && !has_route => {
                    self.add_handler(format!("{name}: expected handler method {method}"));
                }
                Needed::Handler | Needed::Route | Needed::Either => {}
            }
        }
    }

    fn check_module(
        &mut self,
        module: &Contract,
        handlers: &Handlers,
        is_left_out: &dyn Fn(&str) -> bool,
    ) {
        let is_registered = |id: &str| is_left_out(id) || handlers.by_id.contains_key(id);
        for part in module.consumes {
            for event in part.events() {
                let takes = |entry: &Entry| entry.events.iter().any(|one| one.is(&event.hashed));
                if !module
                    .entries()
                    .any(|entry| takes(entry) && is_registered(entry.id))
                {
                    let name: String = name_of(part.catalog, event);
                    self.add_handler(format!("{}: {name} has no consumer", module.name));
                }
            }
        }
        for part in module.produces {
            for event in part.events().filter(|event| !has_route(event, handlers)) {
                let name: String = name_of(part.catalog, event);
                self.add(format!(
                    "{}: {name} has no route to a transport",
                    module.name
                ));
            }
        }
    }

    fn add_handler(&mut self, line: String) {
        self.misses_handler = true;
        self.add(line);
    }

    fn add(&mut self, line: String) {
        if !self.lines.contains(&line) {
            self.lines.push(line);
        }
    }
}

fn has_handler(event: &EventMeta, handlers: &Handlers) -> bool {
    let event_type = EventType::from_static(event.event_type);
    !handlers.local_of(&event_type).is_empty()
}

fn has_route(event: &EventMeta, handlers: &Handlers) -> bool {
    let event_type = EventType::from_static(event.event_type);
    handlers.of(&event_type).len() > handlers.local_of(&event_type).len()
}

fn name_of(catalog: &str, event: &EventMeta) -> String {
    format!("{catalog}.{} ({})", event.name, event.event_type)
}
