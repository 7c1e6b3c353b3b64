"""Decides whether a task does on this host what it would do from a controller. testdata/features.yaml has the list.

The rules run twice. muster_preflight applies them to all tasks before the first one starts, with what is known by then.
The launcher applies them again to each task as it starts, in case it has depended on the result of another.
"""

import fnmatch
import glob
import os
import re

from ansible.module_utils.parsing.convert_bool import boolean
from ansible.plugins.loader import lookup_loader
from ansible.utils.helpers import pct_to_int

import muster_vault
from muster_jinja import (FILE_LOOKUPS, PURE_LOOKUPS, UNKNOWN, Scope, as_list, condition_as_code, group_key, is_name,
                          leaves_of, trust, without_filters)
from muster_reads import TREE_READERS, TreeResults, check_read, loops_over
from muster_run import (CONTROLLER_NAMES, HOST, JOB, SCRATCH, TREE, Refusal, SkippableRefusal, is_below, loop_variable,
                        module_of)

SSH_CONNECTIONS = ("ssh", "smart", "paramiko", "paramiko_ssh")
PLAY_HOST_VARIABLES = ("ansible_play_hosts", "ansible_play_hosts_all", "ansible_play_batch", "play_hosts")

# These modules change no machine and no variable.
INERT_MODULES = ("assert", "debug", "fail", "pause", "set_stats", "validate_argument_spec")
# These never use a connection.
CONTROLLER_MODULES = INERT_MODULES + (
    "group_by", "include", "include_role", "include_tasks", "include_vars", "meta", "set_fact")

# The reason, and the alternative to skipping the task.
REFUSED_MODULES = {
    "add_host": ("add_host changes the inventory for other hosts", "replace it with entries in the inventory"),
    "fetch": ("fetch copies a file to the controller", None),
    "reboot": ("reboot would end the run, so use muster reboot afterward", None),
    "synchronize": ("synchronize runs rsync on the controller", "use copy"),
}

# The argument that names a file on the controller, and the directory in which Ansible looks for it.
SOURCES = {
    "assemble": ("src", "files"), "copy": ("src", "files"), "patch": ("src", "files"), "script": ("cmd", "files"),
    "template": ("src", "templates"), "unarchive": ("src", "files"), "uri": ("src", "files"),
    "include": ("file", "tasks"), "include_tasks": ("file", "tasks"), "include_vars": ("file", "vars"),
}


def is_true(value):
    """Reports whether a keyword is true or may be."""
    return value is UNKNOWN or boolean(value, strict=False)


def is_omitted(text):
    return text.startswith(("__omit_place_holder__", "<<Omit>>"))


def check_location(path, search_path):
    """Refuses a path that is neither in the tree nor in an installed role."""
    if not any(is_below(os.path.expanduser(path), directory) for directory in [TREE, SCRATCH, *search_path]):
        raise Refusal("it reads %s from the controller: add the file to the tree, and use that path" % path)


def find_files(pattern, subdirectory, search_path):
    """Returns the files that Ansible may find for a name, in which * stands for unknown parts."""
    if pattern.startswith(("/", "~")):
        check_location(pattern, search_path)

    found = []
    for directory in search_path:
        candidates = [os.path.join(directory, subdirectory, pattern)]
        if pattern.strip("*"):  # anything next to a playbook would be too wide a guess
            candidates.append(os.path.join(directory, pattern))

        for candidate in candidates:
            found += sorted(glob.glob(glob.escape(candidate).replace("[*]", "*")))

    if "*" in pattern:
        return list(dict.fromkeys(found))

    check_location(found[0] if found else os.path.join(search_path[0], subdirectory, pattern), search_path)
    return found[:1]


def read_files(paths):
    """Returns the contents by path. Of several alternatives, one is enough: the others may be for other hosts."""
    contents, missing = {}, None
    for path in paths:
        members = [os.path.join(top, name) for top, _, names in os.walk(path) for name in names]
        try:
            contents.update({name: muster_vault.read(name) for name in members or [path] if os.path.isfile(name)})
        except muster_vault.MissingSecret as refusal:
            missing = refusal

    if missing and not contents:
        raise missing

    return contents


def source_files(task, scope):
    """Returns the files and directories on the controller that a task may read."""
    module = module_of(task)
    argument, subdirectory = SOURCES.get(module, (None, None))
    arguments = task.args
    is_remote = scope.evaluate(arguments.get("remote_src", module == "assemble"))
    source = arguments.get(argument) or arguments.get("_raw_params") or arguments.get("dir")
    if not argument or not source or (is_remote is not UNKNOWN and is_true(is_remote)) or "copy" in arguments:
        return []

    pattern = scope.pattern(source)
    if module == "script":
        pattern = pattern.split()[0]

    if is_omitted(pattern):
        return []

    return find_files(pattern, subdirectory, scope.search_path)


def override_advice(owner):
    """Says how to avoid a lookup. owner is the variable that it defines, or None."""
    return "set %s in the playbook's vars" % owner if owner else "replace the lookup with a variable"


def check_password(term, playbook_directory, owner):
    """Refuses a password lookup, unless the tree has its file."""
    file = re.split(r" +\w+=", term)[0]
    if "*" in file:
        raise Refusal("the name of the password file %s is unknown before the run: put the name into an inventory "
                      "variable, or %s" % (file, override_advice(owner)))

    if file != "/dev/null" and not find_files(file, "", [playbook_directory]):
        raise Refusal("the password lookup would generate another password on each host: add %s to the tree, or %s"
                      % (file, override_advice(owner)))


def iterations(task, scope):
    """Returns a scope for each item of a task's loop, or one in which the item is unknown."""
    if task.loop is None:
        return [scope]

    items = scope.evaluate(task.loop)
    if task.loop_with == "first_found":
        items = first_found(task, scope, items)
    elif task.loop_with and items is not UNKNOWN:
        query = trust("{{ query('%s', *terms) }}" % task.loop_with)
        items = scope.with_variable("terms", as_list(items)).evaluate(query)

    for name in filter(None, ["ansible_loop", getattr(task.loop_control, "index_var", None)]):
        scope = scope.with_variable(name, UNKNOWN)

    if not isinstance(items, list):
        items = [UNKNOWN]

    return [scope.with_variable(loop_variable(task), item) for item in items]


def possible_iterations(task, scope):
    """Is like iterations, without those that the task's conditions certainly skip."""
    return [iteration for iteration in iterations(task, scope) if not iteration.is_false(task.when)]


def connection_of(task, scope):
    return scope.pattern(scope.variables.get("ansible_connection") or task.connection).rsplit(".", 1)[-1]


def check_reading_user(task, scope):
    """Refuses to read the tree as another user than root, who alone has access to it."""
    user = scope.pattern(scope.variables.get("ansible_become_user") or task.become_user or "root")
    if user != "root" and is_true(scope.evaluate(scope.variables.get("ansible_become", task.become))):
        raise SkippableRefusal("it reads the controller's files as %s" % user,
                               "set ansible_become: false in the task's vars")


def first_found(task, scope, terms):
    """Returns the items of with_first_found."""
    if terms is UNKNOWN:
        return UNKNOWN

    _, subdirectory = SOURCES.get(module_of(task), (None, "files"))
    for term in as_list(terms):
        options = term if isinstance(term, dict) else {"files": term}
        for directory in as_list(options.get("paths", "")):
            for name in as_list(options.get("files")):
                if found := find_files(os.path.join(directory, name), subdirectory, scope.search_path):
                    return found

    return UNKNOWN


def groups_of(play):
    """Returns the names and patterns in a play's hosts."""
    return [name for pattern in as_list(play.hosts) for name in re.split("[:,&! ]+", str(pattern)) if name]


def may_match(some, others):
    """Reports whether two lists of names, which may have wildcards, may have a name in common."""
    return any(fnmatch.fnmatch(a, b) or fnmatch.fnmatch(b, a) for a in some for b in others)


def new_groups(task, scope):
    """Returns the patterns for the groups to which a group_by adds its host."""
    names = [task.args.get("key")] + as_list(task.args.get("parents"))
    return [scope.pattern(name).replace(" ", "-") for name in names]


class Rules:
    """The rules for one run. Its methods raise a Refusal."""

    def __init__(self, inventory, variable_manager, partial_groups):
        self.inventory = inventory
        self.variable_manager = variable_manager
        # Patterns for the groups whose other members this host can't know, such as those of group_by.
        self.partial_groups = set(partial_groups)
        self.assigned = set()  # the variables that tasks set
        self.known_hosts = {}
        self.tree_results = TreeResults()
        self.inventory_variables(inventory.get_host(HOST))  # remember them before the host has any facts

    def is_controller(self, name):
        """Reports whether the name of a host stands for the machine that runs Ansible."""
        host = self.inventory.hosts.get(name)
        variables = (host and self.inventory_variables(host)) or {}
        return name in CONTROLLER_NAMES or variables.get("ansible_connection") == "local"

    def is_partial(self, group):
        return may_match([group], self.partial_groups)

    def has_unknown_hosts(self, play):
        return may_match(groups_of(play), self.partial_groups)

    def hosts_of(self, play):
        return self.inventory.get_hosts(play.hosts, ignore_restrictions=True)

    def is_alone(self, play):
        return not self.has_unknown_hosts(play) and len(self.hosts_of(play)) <= 1

    def check_concurrency(self, play, keyword, limits):
        """Refuses a limit on the hosts that change together, unless the rollout keeps to it."""
        count = len(self.hosts_of(play))
        sizes = [1 if limit is UNKNOWN else pct_to_int(limit, count) for limit in as_list(limits)]
        limit = min((size for size in sizes if size > 0), default=None)
        if limit is None or JOB["isCheck"] or (limit >= count and not self.has_unknown_hosts(play)):
            return

        if JOB["concurrency"] == 0:
            raise Refusal("%s limits the hosts that change together, which an enrollment, enforce or another automatic "
                          "change can't do: run muster apply --batch %d" % (keyword, limit))

        if JOB["concurrency"] > limit:
            raise Refusal("%s allows %d at a time, but this rollout changes %d hosts together: pass --batch %d"
                          % (keyword, limit, JOB["concurrency"], limit))

    def check_task(self, play, task, scope, is_own=True):
        """Returns the scopes of the iterations that may run. is_own is false in a play for localhost."""
        module = module_of(task)
        any_iteration = scope.with_variable(loop_variable(task), UNKNOWN)
        reads_tree = is_own and self.reads_controller(play, task, any_iteration)
        self.tree_results.enter(task, reads_tree)
        if any_iteration.is_false(task.when):
            # On a controller, the first host's condition would decide for all.
            if self.runs_once(play, task, scope) and self.differs_by_host(play, scope, task.when):
                self.check_keywords(play, task, scope)

            return []

        if module == "debug" and not task.register:
            return []

        self.check_loop(play, task, scope)
        scopes = possible_iterations(task, scope)
        for iteration in scopes:
            if reads_tree:
                check_reading_user(task, iteration)
                check_read(task, iteration)
            elif is_own and (module not in CONTROLLER_MODULES or task.delegate_facts):
                self.check_target(play, task, iteration)

            self.check_keywords(play, task, iteration)
            self.check_inputs(play, task, iteration)
            if module == "group_by" and len(self.inventory.hosts) > 1:
                self.partial_groups.update(new_groups(task, iteration))

        self.note_assignments(task)
        return scopes

    def reads_controller(self, play, task, scope):
        """Reports whether a task only reads files on the controller, for which this host's tree may stand in."""
        if module_of(task) not in TREE_READERS or self.is_controller(HOST):
            return False

        target = scope.pattern(task.delegate_to or HOST)
        if target not in CONTROLLER_NAMES:
            return False

        # An inventory or a variable may make Ansible reach localhost over SSH.
        variables = self.variable_manager.get_vars(play=play, host=self.inventory.get_host(target))
        return {**variables, **task.get_vars()}.get("ansible_connection") == "local"

    def note_assignments(self, task):
        self.assigned.update(task.args if module_of(task) == "set_fact" else [], as_list(task.register))

    def check_loop(self, play, task, scope):
        """Checks where the items of a task's loop come from."""
        if task.loop_with:
            terms = scope.evaluate(task.loop)
            terms = [scope.pattern(term) for term in leaves_of(task.loop if terms is UNKNOWN else terms)]
            self.check_lookup(play, scope, task.loop_with, terms, set())

        # The items of a result are checked where the task uses them.
        if loops_over(task, self.tree_results.visible):
            self.check_references(play, scope, task.loop, set())
        else:
            self.check_code(play, scope, task.loop)

    def check_inputs(self, play, task, scope):
        """Checks the code and the files that one iteration of a task reads."""
        conditions = [task.when, task.until, task.changed_when, task.failed_when, task.args.get("that")]
        code = [task.args, task.action, task.environment, task.module_defaults, task.remote_user, task.become_user,
                scope.variables.get("ansible_user"), scope.variables.get("ansible_become_user"),
                [condition_as_code(condition) for condition in leaves_of(conditions) if isinstance(condition, str)]]
        self.check_code(play, scope, code)

        if scope.evaluate(task.args.get("decrypt", True)) not in (False, "no"):
            contents = read_files(source_files(task, scope))
            if module_of(task) == "template":
                self.check_templates(play, scope, contents, set())

    def runs_once(self, play, task, scope):
        """Reports whether a task would run on only the first of several hosts."""
        module = module_of(task)
        ends_play = module == "meta" and task.args.get("_raw_params") in ("end_play", "end_batch") and bool(task.when)
        has_effect = module not in INERT_MODULES or bool(task.register)
        return ((is_true(scope.evaluate(task.run_once)) and has_effect) or ends_play) and not self.is_alone(play)

    def differs_by_host(self, play, scope, conditions):
        """Reports whether another host of the play may not find the conditions false."""
        code = [condition_as_code(condition) for condition in as_list(conditions)]
        names = {reference.name for reference in scope.references(code)}
        is_personal = any(name.startswith(("ansible_", "inventory_", "group_names", "vars")) for name in names)
        others = [self.inventory_variables(host) or {} for host in self.hosts_of(play)]
        return is_personal or any(other.get(name) != others[0].get(name) for other in others for name in names)

    def check_keywords(self, play, task, scope):
        module = module_of(task)
        if module in REFUSED_MODULES:
            raise SkippableRefusal(*REFUSED_MODULES[module])

        if module == "pause" and not {"seconds", "minutes"} & set(task.args):
            raise SkippableRefusal("pause prompts for input, but nobody can answer")

        if self.runs_once(play, task, scope) and module == "meta":
            raise Refusal("a controller lets the first host decide about end_play for all: use end_host")

        if self.runs_once(play, task, scope):
            raise SkippableRefusal("run_once needs the play's other hosts",
                                   "remove run_once if every host may run it, move it to a play for one host")

        # One host at a time is the only way to keep the others from continuing after a failure.
        if is_true(scope.evaluate(task.any_errors_fatal)):
            self.check_concurrency(play, "any_errors_fatal", 1)

        if task.throttle:
            self.check_concurrency(play, "throttle", scope.evaluate(task.throttle))

    def check_target(self, play, task, scope):
        """Refuses a task that a controller would run on another machine, or not over SSH."""
        is_controller = self.is_controller(HOST)
        own_names = (HOST, "", "None") + (CONTROLLER_NAMES if is_controller else ())
        target = scope.pattern(task.delegate_to or HOST)
        if target not in own_names and not is_omitted(target):
            raise SkippableRefusal("delegate_to runs it on %s, but a playbook stays on its host"
                                   % ("another host" if "*" in target else target))

        is_shared_target = task.delegate_to and "inventory_hostname" not in task.delegate_to
        if is_shared_target and target == HOST and not self.is_alone(play):
            raise SkippableRefusal("delegate_to also runs it here for the play's other hosts")

        connection = connection_of(task, scope)
        if connection not in SSH_CONNECTIONS and not (connection == "local" and is_controller):
            raise SkippableRefusal("connection: %s runs it on another machine than SSH would" % connection,
                                   "set ansible_connection: local in vars if this host is meant")

    def inventory_variables(self, host):
        """Returns the variables that the inventory has for a host, or None if they need a Vault file of other hosts."""
        if host.name not in self.known_hosts:
            try:
                self.known_hosts[host.name] = self.variable_manager.get_vars(host=host, include_hostvars=False)
            except muster_vault.MissingSecret:
                self.known_hosts[host.name] = None

        return self.known_hosts[host.name]

    def check_code(self, play, scope, value, seen=None):
        """Refuses Jinja code that reads something from the controller or from another host."""
        self.tree_results.check_code(scope, value)
        self.check_references(play, scope, value, set() if seen is None else seen)

    def check_references(self, play, scope, value, seen):
        for name, keys, owner in scope.references(value):
            if name == "lookup":
                plugin, *terms = [scope.term_pattern(key) for key in keys]
                self.check_lookup(play, scope, plugin, terms, seen, owner)
            elif name == "hostvars":
                self.check_hostvars(play, scope, keys)
            elif name == "ansible_env" and keys and scope.pattern_of(keys[0]).startswith("SSH_"):
                raise Refusal("it reads %s, but there is no SSH session: use a variable" % scope.pattern_of(keys[0]))
            elif name == "groups" and self.is_partial(scope.pattern_of(keys[0]) if keys else "*"):
                raise Refusal("it reads groups, whose other members the inventory doesn't list: add them to it")
            elif name in PLAY_HOST_VARIABLES and self.has_unknown_hosts(play):
                raise Refusal("it reads %s, but the inventory doesn't list the play's hosts: add them to it" % name)

    def check_templates(self, play, scope, contents, seen):
        for path, content in contents.items():
            if path not in seen:
                seen.add(path)
                search_path = scope.search_path + [os.path.dirname(path)]
                nearby = scope.with_variable("ansible_search_path", search_path)
                self.check_code(play, nearby, trust(content.decode(errors="replace")), seen)

    def hosts_named(self, play, scope, node):
        """Returns the hosts that the first key of hostvars may name."""
        if group_key(node):
            pattern = scope.pattern_of(group_key(node))
            groups = [group for name, group in self.inventory.groups.items() if fnmatch.fnmatch(name, pattern)]
            return [host for group in groups for host in group.get_hosts()]

        if is_name(without_filters(node), *PLAY_HOST_VARIABLES):
            return self.hosts_of(play)

        pattern = scope.pattern_of(node)
        return [host for name, host in self.inventory.hosts.items() if fnmatch.fnmatch(name, pattern)]

    def check_hostvars(self, play, scope, keys):
        """Allows only the values of other hosts that follow from the inventory alone."""
        hosts = self.hosts_named(play, scope, keys[0]) if keys else list(self.inventory.hosts.values())
        name = scope.pattern_of(keys[1]) if len(keys) > 1 else "*"
        if {host.name for host in hosts} == {HOST}:
            return

        for host in hosts:
            if self.inventory_variables(host) is None:
                raise Refusal("it may read hostvars of %s, which need a Vault file that this host doesn't have: use a "
                              "variable of this host instead" % host.name)

        future = {assigned: [] for assigned in self.assigned}
        scopes = [Scope(scope.loader, self.inventory_variables(host), future, has_facts=False) for host in hosts]
        values = [other.evaluate(other.variables[name]) for other in scopes if name in other.variables]
        is_listed = bool(values) or name in ("ansible_host", "ansible_port")
        if not is_listed or name == "ansible_facts" or name in future or any(value is UNKNOWN for value in values):
            other = next((host.name for host in hosts if host.name != HOST), None) or scope.pattern_of(keys[0])
            raise SkippableRefusal("it reads %s of %s through hostvars, which has no facts or results of other hosts"
                                   % ("variables" if "*" in name else name, other),
                                   "make it read an inventory variable by name")

    def check_lookup(self, play, scope, plugin, terms, seen, owner=None):
        name = plugin.rsplit(".", 1)[-1]
        search_path = scope.search_path
        path = lookup_loader.find_plugin(plugin) or "/"
        if is_below(path, TREE) and "/ansible_collections/" not in path:  # the project's own
            return

        if name in FILE_LOOKUPS:
            for term in terms:
                term = term.rpartition("file=")[2].split(" ")[0] if name in ("csvfile", "ini") else term
                files = find_files(term, "templates" if name == "template" else "files", search_path)
                contents = read_files(files) if name in ("file", "template", "unvault") else {}
                if name == "template":
                    self.check_templates(play, scope, contents, seen)
        elif name == "password":
            for term in terms:
                check_password(term, scope.loader.get_basedir(), owner)
        elif name not in PURE_LOOKUPS and name not in ("url", "dig", "random_choice", "random_string"):
            raise Refusal("the lookup %s reads from the controller: %s" % (plugin, override_advice(owner)))
