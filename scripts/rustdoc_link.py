"""Links rustdoc's JSON across the crates of a workspace, for compat.py.

A crate's JSON has only the name of an item that it re-exports from another crate, so cargo-semver-checks reports a moved item
as missing. `link` copies such items in from the crates that define them, and the tool then checks them like any other.
"""

import json

# The keys whose values are lists of the ids that an item contains. Source: the crate rustdoc-types.
CHILDREN = {"items", "fields", "variants", "impls", "implementations", "tuple"}
# The tool requires this entry among a document's paths.
SIZED = {"crate_id": 1, "path": ["core", "marker", "Sized"], "kind": "trait"}


class Crate:
    """A crate's JSON, without doc comments and the copies of blanket impls that rustdoc adds to every type."""

    def __init__(self, file):
        self.header = json.loads(file.read_bytes())
        self.items = {
            item["id"]: dict(item, docs=None, links={}, crate_id=0)
            for item in self.header.pop("index").values()
            if not (isinstance(item["inner"], dict) and item["inner"].get("impl", {}).get("blanket_impl"))
        }
        self.paths = {int(number): entry for number, entry in self.header.pop("paths").items()}
        self.definitions = {
            (entry["kind"], *entry["path"]): number
            for number, entry in self.paths.items()
            if entry["crate_id"] == 0 and number in self.items
        }


class Linker:
    """Copies items into one document. Ids are assigned in the order of the walk, so equal crates give equal documents."""

    def __init__(self, crates):
        self.crates, self.ids, self.index, self.paths, self.pending = crates, {}, {}, {}, []

    def definition(self, crate, number):
        """The crate that defines an item and the id that it has there; the arguments if that is outside the workspace."""
        entry = crate.paths.get(number)
        owner = entry and entry["crate_id"] != 0 and self.crates.get(entry["path"][0])
        found = owner.definitions.get((entry["kind"], *entry["path"])) if owner else None
        return (crate, number) if found is None else (owner, found)

    def refer(self, source, number, include):
        """Returns an item's new id. With `include` the document gets the item, and else only its path."""
        crate, number = self.definition(source, number)
        entry = crate.paths.get(number)
        # Each crate has its own id for an item from outside the workspace.
        identity = (entry["kind"], *entry["path"]) if entry and entry["crate_id"] != 0 else (crate, number)
        new = self.ids.setdefault(identity, len(self.ids))
        if entry:
            self.paths[new] = dict(entry, crate_id=min(entry["crate_id"], 1))
            # A private supertrait decides whether a trait is sealed.
            include |= crate is source and entry["kind"] == "trait"
        if include and number in crate.items:
            self.pending.append((crate, number, new))
        return new

    def rewrite(self, crate, value, is_export, key=None):
        """Returns part of an item with new ids."""
        if isinstance(value, dict):
            return {name: self.rewrite(crate, part, is_export, name) for name, part in value.items()}
        if isinstance(value, list):
            kept = (part for part in value if key not in ("impls", "implementations") or part in crate.items)
            return [self.rewrite(crate, part, is_export, key) for part in kept]
        if isinstance(value, int) and (key in CHILDREN or key in ("id", "parent")):
            return self.refer(crate, value, is_export or key in CHILDREN)
        return value


def link(crates, name):
    """Returns the document of the crate `name`, with all that it re-exports from `crates`."""
    linker, header = Linker(crates), crates[name].header
    root = linker.refer(crates[name], header["root"], True)
    while linker.pending:
        crate, number, new = linker.pending.pop()
        if new not in linker.index:
            item = crate.items[number]
            is_export = item["visibility"] == "public" and ("use" in item["inner"] or "type_alias" in item["inner"])
            linker.index[new] = linker.rewrite(crate, item, is_export)
            if "module" in item["inner"]:
                linker.index[new]["inner"]["module"]["is_crate"] = new == root
    linker.paths[linker.ids.setdefault(("trait", *SIZED["path"]), len(linker.ids))] = SIZED
    return dict(header, root=root, index=linker.index, paths=linker.paths, external_crates={})
