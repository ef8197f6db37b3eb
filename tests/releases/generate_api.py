#!/usr/bin/env python3
"""Writes the generated part of a release's API program from rustdoc's JSON output.

Run it once per release, from the root of the repository:

    RUSTC_BOOTSTRAP=1 RUSTDOCFLAGS="-Z unstable-options --output-format json" \\
        cargo doc --workspace --all-features --no-deps --lib --target-dir target/api
    tests/releases/generate_api.py target/api/doc tests/releases/<release>/api

Every generated line compiles only while one part of the API keeps its name and its types:

- a `use` of each public path;
- a function with the signature of each function and method, which calls it;
- the type of each constant, alias and field, with literals and patterns for exhaustive types;
- the traits that each type implements, including `Send` and `Sync`;
- two implementations of each trait: one with every item, and one with only the required items.

A line ends with a comment that names what it checks. The names that are listed in `omitted.txt`
in the output folder are left out. So is every line that an earlier release's folder already has,
because compiling it again would check nothing new.
"""

import json
import re
import sys
from collections import defaultdict
from pathlib import Path

CRATES = "relaybus macros lint cli stores testing transports web otel".split()

# rustdoc records where a foreign item is defined, which is often a private module. The first
# matching pattern turns that into a public path.
FOREIGN = [
    (r"(core|alloc)::.*::(Option|Vec|String|Box|Send|Sync|Sized|Unpin|Clone|Copy|Default|Drop|From|Into"
     r"|TryFrom|AsRef|AsMut|Iterator|IntoIterator|FromIterator|Extend|Eq|PartialEq|Ord|PartialOrd"
     r"|Fn|FnMut|FnOnce|AsyncFn|AsyncFnMut|AsyncFnOnce|Future|IntoFuture)", r"\2"),
    (r"core::result::Result", "Result"),
    (r"(core|alloc|std)::(\w+)::(.*::)?(\w+)", r"std::\2::\4"),
    (r"serde_core::(ser|de)::(\w+)", r"serde::\1::\2"),
    (r"futures_core::(\w+)::(\w+)", r"futures_util::\1::\2"),
    (r"sqlx_core::pool::(.*::)?(\w+)", r"sqlx::pool::\2"),
    (r"sqlx_core::(.*::)?(\w+)", r"sqlx::\2"),
    (r"sqlx_(sqlite|postgres)::(.*::)?(\w+)", r"sqlx::\1::\3"),
    (r"http::(.*::)?(Parts)", r"axum::http::request::\2"),
    (r"http::(.*::)?(\w+)", r"axum::http::\2"),
    (r"(axum|schemars)::\w+::(Router|Schema)", r"\1::\2"),
    (r"tower(_layer|_service)?::(util::)?(.*::)?(\w+)", r"tower::\2\4"),
    (r"rdkafka::producer::.*::(\w+)", r"rdkafka::producer::\1"),
    (r"bson::(.*::)?(\w+)", r"mongodb::bson::\2"),
    (r"mongodb::(.*::)?(\w+Options|\w+Concern)", r"mongodb::options::\2"),
    (r"mongodb::error::(\w+)", r"mongodb::error::\1"),
    (r"tokio_util::sync::.*::(\w+)", r"tokio_util::sync::\1"),
    (r"opentelemetry::(metrics|trace|propagation|global)::(.*::)?(\w+)", r"opentelemetry::\1::\3"),
    (r"r2d2::(\w+)", r"diesel::r2d2::\1"),
    (r"(diesel|diesel_async)::pg::(.*::)?(\w+)", r"\1::\3"),
    (r"(sea_orm|tokio_postgres)::(.*::)?(\w+)", r"\1::\3"),
    (r"(mongodb|lapin|prometheus|opentelemetry|syn)::(?!visit)(.*::)?(\w+)", r"\1::\3"),
]

ADAPTERS = r"relaybus-stores/src/postgres/clients/(deadpool|diesel|sea_orm|sqlx_0_8|tokio_postgres)"

# Checks that need a feature of the package get their own file, chosen by the item's source file.
GROUPS = [
    ("clients", ADAPTERS),
    ("postgres", r"relaybus-stores/src/postgres"),
    ("mongodb", r"relaybus-stores/src/mongodb"),
    ("brokers", r"relaybus-transports/"),
    ("otel", r"relaybus-otel/"),
    ("cli", r"relaybus-cli/"),
    ("prometheus", r"relaybus-web/src/probes"),
]

# Traits that a program cannot rely on, or that the compiler derives from private fields.
UNCHECKED_TRAITS = set("Collect Drop Freeze RefUnwindSafe StructuralPartialEq Unpin UnsafeUnpin UnwindSafe".split())


class Unnameable(Exception):
    """A signature mentions an item without a public path, such as the seal of a sealed trait."""


def tagged(value):
    """Splits one of rustdoc's enum values into its variant name and its contents."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def angled(parts):
    return f"<{', '.join(parts)}>" if parts else ""


def where(predicates):
    return f" where {', '.join(predicates)}" if predicates else ""


class Crate:
    """The JSON of one crate, with the public paths of its items."""

    def __init__(self, file, public):
        data = json.loads(file.read_text())
        self.index, self.paths, self.public = data["index"], data["paths"], public
        self.uses, self.items = [], {}
        root = self.item(data["root"])
        self.walk(root, root["name"])
        for item_id, paths in self.items.items():
            # Signatures use the longest path: the short ones are re-exports.
            self.items[item_id] = max(paths, key=lambda path: (path.count("::"), path))
            public[self.definition(item_id)] = self.items[item_id]

    def item(self, item_id):
        return self.index.get(str(item_id))

    def definition(self, item_id):
        summary = self.paths.get(str(item_id))
        return (summary["kind"], "::".join(summary["path"])) if summary else None

    def walk(self, module, prefix):
        for item in map(self.item, module["inner"]["module"]["items"]):
            kind, inner = tagged(item["inner"])
            name, target = (inner["name"], self.item(inner["id"])) if kind == "use" else (item["name"], item)
            if kind == "use" and inner["is_glob"]:
                self.walk(target, prefix)
            elif name and f"{prefix}::{name}" != "relaybus::docs":  # That module exists only for rustdoc.
                path = f"{prefix}::{name}"
                self.uses.append((path, target or item))
                if target and target["crate_id"] == 0:
                    self.items.setdefault(target["id"], []).append(path)
                    if "module" in target["inner"]:
                        self.walk(target, path)

    def name(self, item_id):
        if item_id in self.items:
            return self.items[item_id]
        definition = self.definition(item_id)
        if definition is None:
            raise Unnameable(item_id)
        if definition in self.public:
            return self.public[definition]
        path = definition[1]
        if path.startswith("relaybus"):
            raise Unnameable(path)
        for pattern, replacement in FOREIGN:
            if match := re.fullmatch(pattern, path):
                return match.expand(replacement)
        return path


class Printer:
    """Prints rustdoc's types as Rust source."""

    def __init__(self, crate, this="Self"):
        self.crate, self.this = crate, this
        # The name that elided lifetimes get, and whether one was printed.
        self.elided, self.saw_elided = None, False

    def lifetime(self, name):
        if name not in (None, "'_"):
            return name
        self.saw_elided = True
        return self.elided or "'_"

    def naming_elided(self, name, value):
        self.elided, self.saw_elided = name, False
        text = self.type(value)
        self.elided = None
        return text, self.saw_elided

    def signature(self, inputs, output):
        # A closure or function pointer has its own scope for elided lifetimes.
        inner = Printer(self.crate, self.this)
        return f"({', '.join(map(inner.type, inputs))})" + (f" -> {inner.operand(output)}" if output else "")

    def operand(self, value):
        text = self.type(value)
        return f"({text})" if tagged(value)[0] in ("dyn_trait", "impl_trait") and " + " in text else text

    def inferable(self, value):
        try:
            return self.operand(value)
        except Unnameable:
            return "_"

    def type(self, value):
        kind, inner = tagged(value)
        if kind == "resolved_path":
            return self.path(inner)
        if kind == "generic":
            return self.this if inner == "Self" else inner
        if kind == "primitive":
            return "!" if inner == "never" else inner
        if kind == "tuple":
            return f"({', '.join(map(self.type, inner))}{',' if len(inner) == 1 else ''})"
        if kind == "slice":
            return f"[{self.type(inner)}]"
        if kind == "array":
            return f"[{self.type(inner['type'])}; {inner['len']}]"
        if kind == "borrowed_ref":
            lifetime = f"{self.lifetime(inner['lifetime'])} ".replace("'_ ", "")
            return f"&{lifetime}{'mut ' if inner['is_mutable'] else ''}{self.operand(inner['type'])}"
        if kind == "impl_trait":
            return f"impl {self.bounds(inner)}"
        if kind == "dyn_trait":
            parts = [self.binder(one) + self.path(one["trait"]) for one in inner["traits"]]
            return "dyn " + " + ".join(parts + ([self.lifetime(inner["lifetime"])] if inner["lifetime"] else []))
        if kind == "function_pointer":
            inputs = [value for _, value in inner["sig"]["inputs"]]
            return f"{self.binder(inner)}fn{self.signature(inputs, inner['sig']['output'])}"
        if kind == "qualified_path":
            owner = self.type(inner["self_type"])
            if inner["trait"] and inner["trait"]["path"]:
                owner = f"<{owner} as {self.path(inner['trait'])}>"
            return f"{owner}::{inner['name']}{self.arguments(inner['args'])}"
        raise ValueError(f"unsupported type: {value}")

    def path(self, path):
        return self.crate.name(path["id"]) + self.arguments(path["args"])

    def arguments(self, arguments):
        if not arguments:
            return ""
        kind, inner = tagged(arguments)
        if kind == "parenthesized":
            return self.signature(inner["inputs"], inner["output"])
        printers = {"lifetime": self.lifetime, "type": self.type, "const": lambda const: const["expr"]}
        parts = [printers[kind](value) for kind, value in map(tagged, inner["args"])]
        for constraint in inner["constraints"]:
            kind, value = tagged(constraint["binding"])
            binding = f" = {self.type(value['type'])}" if kind == "equality" else f": {self.bounds(value)}"
            parts.append(constraint["name"] + binding)
        return angled(parts)

    def binder(self, owner):
        names = [parameter["name"] for parameter in owner["generic_params"]]
        return f"for{angled(names)} " if names else ""

    def bounds(self, bounds):
        parts = []
        for kind, inner in map(tagged, bounds):
            if kind == "trait_bound":
                parts.append(self.binder(inner) + "?" * (inner["modifier"] == "maybe") + self.path(inner["trait"]))
            elif kind == "outlives":
                parts.append(self.lifetime(inner))
        return " + ".join(parts)

    def generics(self, *all_generics):
        """Returns the declarations of the parameters, their names, and the `where` predicates."""
        declared, names, predicates = [], [], []
        for generics in all_generics:
            for parameter in generics["params"]:
                name, (kind, inner) = parameter["name"], tagged(parameter["kind"])
                if kind == "const":
                    declared.append(f"const {name}: {self.type(inner['type'])}")
                elif kind == "type" and inner["is_synthetic"]:
                    continue
                else:
                    bounds = " + ".join(inner["outlives"]) if kind == "lifetime" else self.bounds(inner["bounds"])
                    declared.append(f"{name}: {bounds}" if bounds else name)
                names.append(name)
            for kind, inner in map(tagged, generics["where_predicates"]):
                if kind == "bound_predicate":
                    predicates.append(f"{self.binder(inner)}{self.type(inner['type'])}: {self.bounds(inner['bounds'])}")
                elif kind == "lifetime_predicate":
                    predicates.append(f"{inner['lifetime']}: {' + '.join(inner['outlives'])}")
        return declared, names, predicates


def check(declared, parameters, output, predicates, body, qualifier=""):
    """A function that is compiled but never called."""
    declared = sorted(declared, key=lambda parameter: not parameter.startswith("'"))
    output = f" -> {output}" if output else ""
    head = f"{qualifier}fn check{angled(declared)}({parameters}){output}{where(predicates)}"
    return f"const _: () = {{ {head} {{ {body} }} }};"


class Checks:
    """Collects the lines that check the items of one crate."""

    def __init__(self, crate, omitted, files):
        self.crate, self.omitted, self.files = crate, omitted, files

    def add(self, item, key, make, *arguments):
        if key in self.omitted:
            return
        try:
            line = make(*arguments)
        except Unnameable as private:
            print(f"skipped {key}: {private} has no public path", file=sys.stderr)
            return
        source = (item["span"] or {}).get("filename", "")
        if source.endswith("/sqlx_0_8.rs"):
            # rustdoc gives the items of both sqlx versions the same paths.
            line = re.sub(r"\bsqlx::", "sqlx_0_8::", line)
        group = next((group for group, pattern in GROUPS if re.search(pattern, source)), "base")
        self.files[group].append(f"{line} // {key}" if key else line)

    def run(self):
        for path, item in sorted(self.crate.uses, key=lambda use: use[0]):
            self.add(item, None, lambda: f"use {path} as _;")
        for item_id in sorted(self.crate.items, key=self.crate.name):
            item, path = self.crate.item(item_id), self.crate.name(item_id)
            (kind, inner), key, printer = tagged(item["inner"]), item["name"], Printer(self.crate)
            if kind == "function":
                self.add(item, key, self.function, path, inner)
            elif kind in ("constant", "static"):
                self.add(item, key, lambda: check([], "", "", [], f"let _: &{printer.type(inner['type'])} = &{path};"))
            elif kind == "type_alias":
                self.add(item, key, self.alias, path, inner)
            elif kind == "trait":
                self.add(item, f"impl {key}", self.implementation, item, False)
                if any(map(self.has_default, inner["items"])):
                    self.add(item, f"impl {key} (required items)", self.implementation, item, True)
                if inner["is_dyn_compatible"] and not inner["generics"]["params"] and not self.members(inner, "assoc_type"):
                    self.add(item, f"dyn {key}", check, [], f"_: &dyn {path}", "", [], "")
            elif kind in ("struct", "enum"):
                if kind == "enum" or self.fields(item):
                    self.add(item, key, self.data, path, item)
                for block in inner["impls"]:
                    self.impl_block(item, self.crate.item(block))
            if kind == "trait":
                for block in map(self.crate.item, inner["implementations"]):
                    implementor = block["inner"]["impl"]["for"].get("resolved_path", {}).get("id")
                    if implementor not in self.crate.items:
                        self.impl_block(item, block)

    def members(self, owner, kind):
        return [item for item in map(self.crate.item, owner["items"]) if kind in item["inner"]]

    def has_default(self, item_id):
        kind, inner = tagged(self.crate.item(item_id)["inner"])
        return inner[{"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[kind]]

    def alias(self, path, alias):
        printer = Printer(self.crate)
        declared, names, predicates = printer.generics(alias["generics"])
        # An alias does not have to declare the bounds that its projections need, but a function does.
        for owner, trait in projections(alias["type"]):
            predicates.append(f"{owner}: {self.crate.name(trait)}")
        return check(declared, f"value: *mut {path}{angled(names)}", f"*mut {printer.operand(alias['type'])}", predicates, "value")

    def self_type(self, block):
        """The type of an `impl` block, and the lifetime that it needs declared if it elides one."""
        this, elides = Printer(self.crate).naming_elided("'this", block["for"])
        return this, ["'this"] * elides

    def impl_block(self, owner, definition):
        block = definition["inner"]["impl"]
        if block["blanket_impl"] or block["is_negative"]:
            return
        if block["trait"]:
            trait = block["trait"]["path"].split("::")[-1]
            if trait not in UNCHECKED_TRAITS:
                # An adapter implements traits that are defined elsewhere, but only with its own feature.
                is_adapter = re.search(ADAPTERS, (definition["span"] or {}).get("filename", ""))
                self.add(definition if is_adapter else owner, f"{owner['name']}: {trait}", self.implements, owner, block)
            return
        for item in self.members(block, "function"):
            self.add(item, f"{owner['name']}::{item['name']}", self.function, item["name"], item["inner"]["function"], block)
        for item in self.members(block, "assoc_const"):
            self.add(item, f"{owner['name']}::{item['name']}", self.constant, item, block)

    def constant(self, item, block):
        this, lifetimes = self.self_type(block)
        printer = Printer(self.crate, this)
        declared, _, predicates = printer.generics(block["generics"])
        body = f"let _: {printer.type(item['inner']['assoc_const']['type'])} = <{this}>::{item['name']};"
        return check(lifetimes + declared, "", "", predicates, body)

    def implements(self, owner, block):
        this, lifetimes = self.self_type(block)
        printer = Printer(self.crate, this)
        declared, _, predicates = printer.generics(block["generics"])
        if block["is_synthetic"]:
            # rustdoc leaves the type's own bounds out of the impls of `Send` and `Sync`.
            own = tagged(owner["inner"])[1]["generics"]
            declared, _, predicates = printer.generics(own, {**block["generics"], "params": []})
            predicates = [predicate.replace(" + ?Sized", "") for predicate in predicates]
        trait = printer.path(block["trait"]).replace("&", "&'static ").replace("&'static '", "&'")
        if this.startswith(("dyn ", "[")) or this == "str":
            return check(lifetimes + declared, f"value: Box<{this}>", f"Box<impl {trait} + ?Sized>", predicates, "value")
        return check(lifetimes + declared, f"value: {this}", f"impl {trait}", predicates, "value")

    def function(self, path, function, block=None):
        this, lifetimes = self.self_type(block) if block else (None, [])
        printer, signature = Printer(self.crate, this), function["sig"]
        declared, _, predicates = printer.generics(*([block["generics"]] if block else []), function["generics"])
        explicit = [name for name in printer.generics(function["generics"])[1] if not name.startswith("'")]
        # An elided lifetime in the result is that of the first argument that elides one.
        output, borrows = printer.naming_elided("'call", signature["output"]) if signature["output"] else ("", False)
        lifetimes += ["'call"] * borrows
        parameters = []
        for place, (_, value) in enumerate(signature["inputs"]):
            text, elides = printer.naming_elided("'call" if borrows else None, value)
            borrows = borrows and not elides
            parameters.append(f"a{place}: {text}")
        callee = (f"<{this}>::{path}" if block else path) + (f"::{angled(explicit)}" if explicit else "")
        header = function["header"]
        call = f"{callee}({', '.join(f'a{place}' for place in range(len(parameters)))}){'.await' * header['is_async']}"
        qualifier = "const " * header["is_const"] + "async " * header["is_async"]
        return check(lifetimes + declared, ", ".join(parameters), output, predicates, call, qualifier)

    def fields(self, item):
        """The public fields of a struct or variant as (name, type) pairs."""
        shape, inner = tagged(tagged(item["inner"])[1]["kind"])
        ids = [] if inner is None else inner if shape == "tuple" else inner["fields"]
        fields = [self.crate.item(field) for field in ids if field is not None]
        return [(field["name"], field["inner"]["struct_field"]) for field in fields]

    def arm(self, printer, path, item):
        """A match arm that checks the types of the fields and, where possible, rebuilds the value."""
        shape, inner = tagged(tagged(item["inner"])[1]["kind"])
        hidden = inner is not None and (None in inner if shape == "tuple" else inner["has_stripped_fields"])
        is_open = hidden or "non_exhaustive" in item["attrs"]
        fields = [field for field in self.fields(item) if f"{item['name']}.{field[0]}" not in self.omitted]
        is_open = is_open or len(fields) < len(self.fields(item))
        if shape == "tuple" and not is_open:
            pattern = f"{path}({', '.join(f'f_{name}' for name, _ in fields)})"
        elif inner is None and not is_open:
            pattern = path
        else:
            binding = "ref " * is_open
            pattern = f"{path} {{ {', '.join([f'{name}: {binding}f_{name}' for name, _ in fields] + ['..'] * is_open)} }}"
        types = "".join(f"let _: &{printer.inferable(value)} = {'&' * (not is_open)}f_{name}; " for name, value in fields)
        return f"{pattern} => {{ {types}{'value' if is_open else pattern} }}"

    def data(self, path, item):
        kind, inner = tagged(item["inner"])
        declared, names, predicates = Printer(self.crate).generics(inner["generics"])
        this = path + angled(names)
        printer = Printer(self.crate, this)
        if kind == "struct":
            arms = [self.arm(printer, path, item)]
        else:
            variants = map(self.crate.item, inner["variants"])
            arms = [self.arm(printer, f"{path}::{variant['name']}", variant) for variant in variants]
            if "non_exhaustive" in item["attrs"] or inner["has_stripped_variants"] or f"match {item['name']}" in self.omitted:
                arms.append("other => other")
        return check(declared, f"value: {this}", this, predicates, f"match value {{ {' '.join(arms)} }}")

    def implementation(self, item, required_only):
        """Implements a trait for a wrapper, which borrows associated items from the wrapped type."""
        trait, printer = item["inner"]["trait"], Printer(self.crate)
        declared, names, predicates = printer.generics(trait["generics"])
        path = self.crate.name(item["id"]) + angled(names)
        if trait["bounds"]:
            predicates.append(f"Self: {printer.bounds(trait['bounds'])}")
        members = []
        for member in map(self.crate.item, trait["items"]):
            if required_only and self.has_default(member["id"]) or f"{item['name']}::{member['name']}" in self.omitted:
                continue
            (kind, inner), name = tagged(member["inner"]), member["name"]
            if kind == "assoc_const":
                members.append(f"const {name}: {printer.type(inner['type'])} = <Inner as {path}>::{name};")
                continue
            own, own_names, own_predicates = printer.generics(inner["generics"])
            if kind == "assoc_type":
                members.append(f"type {name}{angled(own)} = <Inner as {path}>::{name}{angled(own_names)}{where(own_predicates)};")
                continue
            output = printer.type(inner["sig"]["output"]) if inner["sig"]["output"] else "()"
            inputs = [f"{'self' if name == 'self' else '_'}: {printer.type(value)}" for name, value in inner["sig"]["inputs"]]
            body = "async { unreachable!() }" if output.startswith("impl Future") else "unreachable!()"
            qualifier = "async " * inner["header"]["is_async"]
            members.append(f"{qualifier}fn {name}{angled(own)}({', '.join(inputs)}) -> {output}{where(own_predicates)} {{ {body} }}")
        head = f"impl{angled(declared + [f'Inner: {path}'])} {path} for Own<Inner>{where(predicates)}"
        return f"const _: () = {{ struct Own<Inner>(Inner); {head} {{ {' '.join(members)} }} }};"


def projections(value):
    """The (parameter, trait id) pairs of the paths like `<S as Trait>::Name` inside a type."""
    if isinstance(value, dict):
        path = value.get("qualified_path")
        if path and path["trait"] and "generic" in path["self_type"]:
            yield path["self_type"]["generic"], path["trait"]["id"]
        value = list(value.values())
    if isinstance(value, list):
        for part in value:
            yield from projections(part)


def earlier_checks(output):
    """The generated lines of the releases before the one that `output` belongs to."""
    release = output.resolve().parent

    def version(folder):
        return [int(number) for number in folder.name.split(".")]

    folders = [folder for folder in release.parent.glob("[0-9]*") if version(folder) < version(release)]
    return {line for folder in folders for file in folder.glob("api/generated/*.rs") for line in file.read_text().splitlines()}


def main(documentation, output):
    omissions = output / "omitted.txt"
    lines = omissions.read_text().splitlines() if omissions.exists() else []
    omitted = {line for line in lines if line and not line.startswith("#")}
    public, files = {}, defaultdict(list)
    names = [name if name == "relaybus" else f"relaybus_{name}" for name in CRATES]
    sources = [documentation / f"{name}.json" for name in names]
    for crate in [Crate(source, public) for source in sources if source.exists()]:
        Checks(crate, omitted, files).run()
    (output / "generated").mkdir(parents=True, exist_ok=True)
    known = earlier_checks(output)
    for group, lines in files.items():
        lines = [line for line in lines if line not in known]
        if not lines:
            continue
        header = "// Generated by `generate_api.py`. Never edit this file: restore the API instead.\n"
        (output / "generated" / f"{group}.rs").write_text(header + "\n".join(dict.fromkeys(lines)) + "\n")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(Path(sys.argv[1]), Path(sys.argv[2]))
