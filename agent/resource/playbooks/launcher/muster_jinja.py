"""Finds out what Jinja code reads, and what it evaluates to if that can be known without running a task."""

import collections
import collections.abc
import functools
import os

import ansible.template
import jinja2
from jinja2 import nodes

from muster_run import TREE, is_below
from muster_vault import MissingSecret

# The result of code that depends on something that only a run can tell.
UNKNOWN = type("Unknown", (), {})()

# These lookups give the same result on every machine.
PURE_LOOKUPS = frozenset(
    "cartesian dependent dict flattened indexed_items inventory_hostnames items list merge_variables nested sequence "
    "subelements together varnames vars".split())
# These read the files that their arguments name.
FILE_LOOKUPS = frozenset("csvfile file fileglob filetree first_found ini template unvault".split())

# These filters and tests look at the controller's file system.
PATH_FUNCTIONS = frozenset(
    "directory exists expanduser file fileglob is_dir is_file is_link is_mount link link_exists mount realpath".split())

# Reference is the use of a variable, with the nodes of the attributes or subscripts that follow it. A lookup has the
# name "lookup", and its arguments as keys. The first key of hostvars may also be a list of hosts. owner is the
# variable whose definition has the reference, if there is one.
Reference = collections.namedtuple("Reference", "name keys owner", defaults=[None])

# From Ansible 2.19 on, only strings that are marked as trusted are code. Before, all were unless marked as unsafe.
trust = getattr(ansible.template, "trust_as_template", lambda text: text)
is_trusted = getattr(ansible.template, "is_trusted_as_template", lambda text: not hasattr(text, "__UNSAFE__"))


def is_code(value):
    return isinstance(value, str) and any(mark in value for mark in ("{{", "{%", "#jinja2:")) and is_trusted(value)


def is_encrypted(value):
    return type(value).__name__ in ("AnsibleVaultEncryptedUnicode", "EncryptedString")


def as_list(value):
    if value is None:
        return []

    return list(value) if isinstance(value, (list, tuple)) else [value]


def leaves_of(value):
    """Yields the keys and the scalar values in nested data."""
    if isinstance(value, collections.abc.Mapping):
        value = list(value.items())

    if isinstance(value, (list, tuple)):
        for member in value:
            yield from leaves_of(member)
    else:
        yield value


def condition_as_code(condition):
    """Turns a bare expression, such as the value of when, into a template that yields "yes" or "no"."""
    return condition if is_code(condition) else trust("{%% if %s %%}yes{%% else %%}no{%% endif %%}" % condition)


@functools.lru_cache(maxsize=None)
def parse(text):
    """Returns the syntax tree of a template. It is empty after a syntax error, which Ansible will report."""
    options = {}
    if text.startswith("#jinja2:"):
        header, _, text = text.partition("\n")
        pairs = (pair.partition(":") for pair in header.removeprefix("#jinja2:").split(","))
        options = {key.strip(): value.strip(" \r\"'") for key, _, value in pairs if key.strip().endswith("_string")}

    try:
        return jinja2.Environment(extensions=["jinja2.ext.do", "jinja2.ext.loopcontrols"], **options).parse(text)
    except jinja2.TemplateSyntaxError:
        return nodes.Template([])


def is_name(node, *names):
    return isinstance(node, nodes.Name) and node.name in names


def is_constant(node, value):
    return isinstance(node, nodes.Const) and node.value == value


def split_access(node):
    """Returns the container and the key of a.b, a[b] or a.get(b), or None for other nodes."""
    if isinstance(node, nodes.Getattr):
        return node.node, nodes.Const(node.attr)

    if isinstance(node, nodes.Getitem):
        return node.node, node.arg

    if isinstance(node, nodes.Call) and isinstance(node.node, nodes.Getattr) and node.node.attr == "get" and node.args:
        return node.node.node, node.args[0]

    return None


def embedded_templates(call):
    """Returns the syntax trees of the strings in a lookup, because Ansible evaluates them too."""
    strings = [trust(node.value) for node in call.find_all(nodes.Const) if isinstance(node.value, str)]
    return [parse(str(string)) for string in strings if is_code(string)]


def reference_at(node):
    """Returns the reference that a node is, and the nodes in it that may have others. The reference may be None."""
    if isinstance(node, nodes.Call) and is_name(node.node, "lookup", "query", "q") and node.args:
        files = [keyword.value for keyword in node.kwargs if keyword.key == "file"]
        children = list(node.iter_child_nodes(exclude=["node"])) + embedded_templates(node)
        return Reference("lookup", node.args + files), children

    if isinstance(node, (nodes.Include, nodes.Import, nodes.FromImport, nodes.Extends)):
        return Reference("lookup", [nodes.Const("template"), node.template]), [node.template]

    if isinstance(node, (nodes.Filter, nodes.Test)) and node.name.rsplit(".", 1)[-1] in PATH_FUNCTIONS and node.node:
        return Reference("lookup", [nodes.Const("fileglob"), node.node]), [node.node]

    if isinstance(node, nodes.Filter) and node.name == "expandvars":
        return Reference("lookup", [nodes.Const("env")]), []

    # HOSTS | map("extract", hostvars, KEY) is like hostvars[HOST][KEY].
    if isinstance(node, nodes.Filter) and node.name == "map" and len(node.args) > 2:
        action, container, key = node.args[:3]
        if is_constant(action, "extract") and is_name(container, "hostvars"):
            first_key = key.items[:1] if isinstance(key, nodes.List) else [key]
            return Reference("hostvars", [node.node] + first_key), [node.node, key]

    # Whether this host is in a group doesn't depend on the group's other members.
    if isinstance(node, nodes.Compare) and is_name(node.expr, "inventory_hostname"):
        if node.ops[0].op in ("in", "notin") and group_key(node.ops[0].expr):
            return Reference("group_names", []), [group_key(node.ops[0].expr)]

    root, keys = node, []
    while split_access(root):
        root, key = split_access(root)
        keys.insert(0, key)

    if isinstance(root, nodes.Name) and root.ctx == "load":
        return Reference(root.name, keys), keys + (node.args[1:] if isinstance(node, nodes.Call) else [])

    return None, node.iter_child_nodes()


def without_filters(node):
    """Strips the filters that add no member to a list, other than through their arguments."""
    while isinstance(node, nodes.Filter) and node.name in ("d", "default", "difference", "list", "sort", "unique"):
        node = node.node

    return node


def group_key(node):
    """Returns the node of NAME in groups[NAME], or None for other nodes."""
    container, key = split_access(without_filters(node)) or (None, None)
    return key if is_name(container, "groups") else None


def references_in(node, lists):
    """Yields the references below a node. lists has the nodes of the lists that the enclosing loops go through."""
    if isinstance(node, nodes.For) and isinstance(node.target, nodes.Name):
        lists = {**lists, node.target.name: node.iter}

    reference, children = reference_at(node)
    if reference and reference.name == "hostvars" and reference.keys and is_name(reference.keys[0], *lists):
        yield Reference("hostvars", [lists[reference.keys[0].name]] + reference.keys[1:])
    elif reference:
        yield reference

    for child in children:
        yield from references_in(child, lists)


class Scope:
    """The variables of a task.

    future has the variables that earlier tasks will set, with the definitions that they may get. has_facts says whether
    variables has all facts that the task will see.
    """

    def __init__(self, loader, variables, future, has_facts):
        self.loader = loader
        self.variables = variables
        self.future = future
        self.has_facts = has_facts

    @property
    def search_path(self):
        """The directories in which the task looks for files."""
        return self.variables["ansible_search_path"]

    def with_variable(self, name, value):
        if value is UNKNOWN:
            return Scope(self.loader, self.variables, {**self.future, name: []}, self.has_facts)

        future = {key: definitions for key, definitions in self.future.items() if key != name}
        return Scope(self.loader, {**self.variables, name: value}, future, self.has_facts)

    def references(self, value, seen=None):
        """Yields what the code in a value reads, also through other variables. It raises MissingSecret."""
        seen = set() if seen is None else seen
        for leaf in leaves_of(value):
            if is_encrypted(leaf):
                str(leaf)
            elif is_code(leaf):
                for reference in references_in(parse(str(leaf)), {}):
                    yield from self.follow(self.simplify(reference), seen)

    def follow(self, reference, seen):
        yield reference
        name = reference.name
        if name not in seen and name not in ("hostvars", "vars", "groups", "ansible_facts"):
            seen.add(name)
            for inner in self.references(self.definitions(name), seen):
                yield inner._replace(owner=inner.owner or name)

    def definitions(self, name):
        return [self.variables.get(name), self.future.get(name)]

    def simplify(self, reference):
        """Replaces the indirect ways to read one of the host's own variables with the direct one."""
        name, keys, _ = reference
        if name == "hostvars" and keys and is_name(keys[0], "inventory_hostname"):
            name, keys = "vars", keys[1:]
        elif name == "lookup" and (is_constant(keys[0], "vars") or is_constant(keys[0], "ansible.builtin.vars")):
            name, keys = "vars", keys[1:]

        if name in ("vars", "ansible_facts") and keys and "*" not in self.pattern_of(keys[0]):
            prefix = "ansible_" if name == "ansible_facts" else ""
            return Reference(prefix + self.pattern_of(keys[0]), keys[1:])

        return Reference(name, keys)

    def is_known(self, reference):
        name = reference.name
        if name == "lookup":
            plugin, *terms = [self.term_pattern(key) for key in reference.keys]
            plugin = plugin.rsplit(".", 1)[-1]
            is_in_tree = all(is_below(os.path.expanduser(term), TREE) for term in terms)
            return plugin in PURE_LOOKUPS or (plugin in ("file", "fileglob", "first_found") and is_in_tree)

        may_be_fact = name in ("vars", "hostvars", "ansible_facts") or (
            name.startswith("ansible_") and name not in self.variables)
        return name not in self.future and (self.has_facts or not may_be_fact)

    def evaluate(self, value):
        """Returns a value with its code evaluated, or UNKNOWN. It runs no lookup that has an effect."""
        try:
            if not all(self.is_known(reference) for reference in self.references(value)):
                return UNKNOWN

            if not any(is_code(leaf) for leaf in leaves_of(value)):
                return value

            return ansible.template.Templar(loader=self.loader, variables=self.variables).template(value)
        except (Exception, MissingSecret):  # a run will report the error if it gets here
            return UNKNOWN

    def is_false(self, conditions):
        """Reports whether one of some conditions is certainly false."""
        return any(self.evaluate(condition_as_code(condition)) in ("no", False) for condition in as_list(conditions))

    def pattern(self, value):
        """Returns the string that a value yields, with * for each part that is unknown."""
        result = self.evaluate(value)
        if result is not UNKNOWN:
            return str(result)

        return self.pattern_of(parse(str(value))) if is_code(value) else "*"

    def term_pattern(self, node):
        """Is like pattern_of for an argument of a lookup, whose strings may be templates themselves."""
        if isinstance(node, (nodes.Concat, nodes.Add)):
            return "".join(self.term_pattern(child) for child in node.iter_child_nodes())

        if isinstance(node, nodes.Const):
            return self.pattern(trust(str(node.value)))

        value = self.evaluate(trust("{{ %s }}" % node.name)) if isinstance(node, nodes.Name) else UNKNOWN
        return str(value) if isinstance(value, str) else self.pattern_of(node)

    def pattern_of(self, node, depth=0):
        """Is like pattern for a node of a syntax tree."""
        if isinstance(node, nodes.Const):
            return str(node.value)

        if isinstance(node, nodes.TemplateData):
            return node.data

        if isinstance(node, (nodes.Template, nodes.Output, nodes.Concat, nodes.Add)):
            return "".join(self.pattern_of(child, depth) for child in node.iter_child_nodes())

        reference, _ = (None, None) if isinstance(node, (nodes.Filter, nodes.Compare)) else reference_at(node)
        if not reference or reference.name in self.future or depth > 10:  # a variable may refer to itself
            return "*"

        value = self.variables.get(reference.name, UNKNOWN)
        try:
            for key in reference.keys:
                value = value[key.value if isinstance(key, nodes.Const) else self.pattern_of(key, depth + 1)]
        except Exception:
            return "*"

        if is_code(value):
            return self.pattern_of(parse(str(value)), depth + 1)

        return str(value) if isinstance(value, (str, int)) else "*"
