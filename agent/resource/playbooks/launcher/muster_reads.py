"""Decides whether a task that reads the controller's files learns the same from this host's copy of the tree.

The copy has the same names and contents, but other owners, modes and times. It also lacks a few files, such as .git.
"""

import os
import re

from jinja2 import nodes

from muster_jinja import UNKNOWN, as_list, embedded_templates, is_code, is_name, leaves_of, parse, split_access
from muster_run import TREE, Refusal, SkippableRefusal, ancestors_of, is_below, loop_variable, module_of

PATH_ARGUMENTS = ("dest", "name", "path", "paths", "src")

# The modules that may read the tree, with the other arguments that they may have.
TREE_READERS = {
    "find": ("contains", "depth", "exclude", "excludes", "file_type", "get_checksum", "pattern", "patterns", "recurse",
             "use_regex"),
    "slurp": (),
    "stat": ("checksum_algorithm", "follow", "get_attributes", "get_checksum", "get_mime"),
}

# These keys of a result are the same for every copy of the tree.
PORTABLE_KEYS = ("checksum", "content", "exists", "failed", "isdir", "islnk", "isreg", "item", "matched", "path",
                 "size", "skipped")
# These lead to more keys.
CONTAINER_KEYS = ("files", "results", "stat")


def check_read(task, scope):
    """Refuses a task with one of TREE_READERS, unless it looks only at what the tree has."""
    module = module_of(task)
    for name, value in task.args.items():
        if name in PATH_ARGUMENTS:
            for path in path_patterns(value, scope):
                check_path(module, path, scope)
        elif name not in TREE_READERS[module]:
            raise SkippableRefusal("with the argument %s, its result may depend on the controller" % name,
                                   "remove that argument")


def path_patterns(value, scope):
    paths = scope.evaluate(value)
    patterns = [scope.pattern(path) for path in as_list(value if paths is UNKNOWN else paths)]
    return [part for pattern in patterns for part in pattern.split(",")]


def check_path(module, pattern, scope):
    # The rules see the task again as it starts, so until then it is enough that the known part is in the tree.
    if pattern.startswith("*") or ("*" in pattern and scope.has_facts):
        raise SkippableRefusal("it reads an unknown path on the controller", "specify a path in the tree")

    # A local connection starts in the playbook's directory, and modules expand ~ and $NAME.
    path = os.path.join(scope.loader.get_basedir(), pattern)
    if pattern.startswith("~") or "$" in pattern or not is_below(path, TREE):
        raise SkippableRefusal("it reads %s from the controller" % pattern,
                               "add the file to the tree and use that path")

    name = os.path.relpath(os.path.realpath(path), os.path.realpath(TREE))
    if module == "find" and name == ".":
        raise SkippableRefusal("it searches the top of the tree, where the controller has more files, such as .git",
                               "search a subdirectory")

    if not os.path.exists(path) and may_stay_on_controller(name):
        raise SkippableRefusal("it reads %s, which the controller may have although the tree doesn't" % pattern)


def may_stay_on_controller(name):
    """Reports whether Muster may omit a file that the project mentions: a hidden file, or a password of Ansible."""
    if re.search(r"(^|/)\.|(vault|become).?(key|pass|pw)", name, re.IGNORECASE):
        return True

    try:
        with open(os.path.join(TREE, "ansible.cfg"), errors="replace") as config:
            return any(name in line for line in config if "password_file" in line or "identity_list" in line)
    except FileNotFoundError:
        return False


def attribute_of(node):
    """Returns the last key of the attribute that a filter such as map or selectattr looks at, or None."""
    arguments = [keyword.value for keyword in node.kwargs if keyword.key == "attribute"] + node.args
    return str(arguments[0].value).split(".")[-1] if arguments and isinstance(arguments[0], nodes.Const) else None


def has_metadata(node, results):
    """Reports whether a node yields one of the variables in results, or a part that still has all keys of a file."""
    if isinstance(node, nodes.Filter):
        selects = node.name in ("rejectattr", "selectattr", "sort") and attribute_of(node) in PORTABLE_KEYS
        return (selects or node.name in ("d", "default", "first", "last", "list")) and has_metadata(node.node, results)

    container, key = split_access(node) or (None, None)
    if isinstance(key, nodes.Const):
        return (key.value in CONTAINER_KEYS or isinstance(key.value, int)) and has_metadata(container, results)

    return is_name(node, *results)


def is_portable(node, results):
    """Reports whether a node reduces a result to something that is the same for every copy of the tree."""
    if isinstance(node, (nodes.Filter, nodes.Test)):
        maps = node.name == "map" and attribute_of(node) in PORTABLE_KEYS
        summarizes = node.name in ("count", "defined", "failed", "length", "skipped", "succeeded", "undefined")
        return (maps or summarizes) and has_metadata(node.node, results)

    container, key = split_access(node) or (None, None)
    return isinstance(key, nodes.Const) and key.value in PORTABLE_KEYS and has_metadata(container, results)


def uses_of(node, results):
    """Yields the name for each use of a variable in results, and whether that use is portable."""
    if is_name(node, *results):
        yield node.name, False
        return

    children = list(node.iter_child_nodes())
    if isinstance(node, nodes.For) and isinstance(node.target, nodes.Name) and has_metadata(node.iter, results):
        yield from ((name, True) for name, _ in uses_of(node.iter, results))
        results = results | {node.target.name}
        children = node.iter_child_nodes(exclude=["iter", "target"])
    elif isinstance(node, nodes.Call):
        children += embedded_templates(node)

    for child in children:
        for name, is_safe in uses_of(child, results):
            yield name, is_safe or is_portable(node, results)


def loops_over(task, results):
    """Reports whether the items of a task's loop are parts of one of the results."""
    loop = as_list(getattr(task, "loop", None))  # a block has none
    if len(loop) != 1 or not is_code(loop[0]):
        return False

    parts = [part for statement in parse(str(loop[0])).body for part in statement.iter_child_nodes()]
    return len(parts) == 1 and has_metadata(parts[0], results)


class TreeResults:
    """Follows the results of the tasks that have read the tree, so that no task depends on the copy's metadata."""

    def __init__(self):
        self.registered = set()
        self.visible = set()  # in the current task, which adds the variables of loops

    def enter(self, task, reads_tree):
        """Makes a task the current one."""
        if reads_tree:
            self.registered.update(as_list(task.register))
        else:
            self.registered.difference_update(as_list(task.register))

        self.visible = set(self.registered)
        for member in reversed([task, *ancestors_of(task)]):
            if loops_over(member, self.visible):
                self.visible.add(loop_variable(member))
            elif getattr(member, "loop", None) is not None:
                self.visible.discard(loop_variable(member))

    def check_code(self, scope, value):
        """Refuses code that may read more from a result than PORTABLE_KEYS."""
        if not self.visible:
            return

        references = [reference for reference in scope.references(value) if reference.name in self.visible]
        for name, _, owner in references:
            code = filter(is_code, leaves_of(scope.definitions(owner) if owner else value))
            uses = [is_safe for text in code for _, is_safe in uses_of(parse(str(text)), {name})]

            # Without any use, the code reaches the result indirectly, such as through hostvars.
            if not uses or not all(uses):
                raise Refusal("it may read owners, times or modes in %s, which differ from the controller's: name the "
                              "key that you need, such as exists, path or checksum" % name)
