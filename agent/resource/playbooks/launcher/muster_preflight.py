"""Looks at every task that a playbook may run on this host, before the first one starts.

It uses Ansible's own objects and variables. Where a condition or the name of a file depends on the result of a task, it
assumes every possibility.
"""

import collections
import inspect
import json
import os
import subprocess
import sys

from ansible.errors import AnsibleError
from ansible.parsing.utils.yaml import from_yaml
from ansible.playbook import Playbook
from ansible.playbook.block import Block
from ansible.playbook.helpers import load_list_of_blocks

from muster_jinja import UNKNOWN, Scope, as_list, condition_as_code, is_code, leaves_of, trust
from muster_remedy import explain
from muster_rules import (CONTROLLER_MODULES, SSH_CONNECTIONS, connection_of, find_files, groups_of, may_match,
                          new_groups, possible_iterations, read_files, source_files)
from muster_run import (CONTROLLER_NAMES, HOST, Refusal, SkippableRefusal, ancestors_of, is_controller_only, is_handler,
                        loop_variable, module_of, source_of, tasks_in)
from muster_vault import MissingSecret

# No playbook changes these facts. They select the tasks for this host's system.
STABLE_FACTS = ("ansible_architecture", "ansible_distribution*", "ansible_os_family", "ansible_system",
                "ansible_pkg_mgr", "ansible_service_mgr")

INCLUDE_MODULES = ("include", "include_role", "include_tasks")

# These modules write no file on the machine where they run.
READING_MODULES = CONTROLLER_MODULES + ("find", "ping", "setup", "slurp", "stat", "wait_for", "wait_for_connection")

# Scope takes this for a fact that it doesn't have yet.
UNKNOWN_ITEM = trust("{{ ansible_unknown_item }}")

# Notification says that a task may notify the handlers with a name, which is * if it is unknown.
Notification = collections.namedtuple("Notification", "task name")


def gather_stable_facts():
    arguments = {"gather_subset": ["!all", "!min", "distribution", "platform", "pkg_mgr", "service_mgr"],
                 "filter": STABLE_FACTS, "_ansible_no_log": True}
    done = subprocess.run([sys.executable, "-m", "ansible.modules.setup"], capture_output=True, check=False, cwd="/",
                          input=json.dumps({"ANSIBLE_MODULE_ARGS": arguments}).encode())
    return json.loads(done.stdout)["ansible_facts"] if done.returncode == 0 else {}


def may_download(task):
    """Reports whether a task may copy files from its host to the controller."""
    module = module_of(task)
    return module == "fetch" or (module == "synchronize" and task.args.get("mode", "push") != "push")


def may_be_selected(play, task, variables):
    """Reports whether its tags may let a task run. Ansible ignores the tags of handlers."""
    try:
        return is_handler(task) or task.evaluate_tags(play.only_tags, play.skip_tags, variables)
    except AnsibleError:  # a tag may depend on an item that only a run knows
        return True


def without_role(handler_name):
    return str(handler_name).split(" : ")[-1]


class Preflight:
    def __init__(self, loader, rules):
        self.loader = loader
        self.rules = rules
        self.inventory = rules.inventory
        self.variable_manager = rules.variable_manager
        self.host = self.inventory.get_host(HOST)
        self.future = {}  # see Scope
        self.notifications = []  # in the current play
        self.possible_groups = set()  # patterns for the groups that a group_by may add this host to
        self.controller_writes = []  # the tasks so far with which other hosts may change the controller's files
        self.refusals = []  # in the current play, each with its task or play

    def run(self, path):
        """Returns the reasons to refuse a playbook."""
        self.variable_manager.set_host_facts(HOST, gather_stable_facts())
        playbook = Playbook.load(path, variable_manager=self.variable_manager, loader=self.loader)
        messages = {}  # the first for each reason in each file
        for play in playbook.get_plays():
            self.loader.set_basedir(play._included_path or playbook._basedir)
            self.notifications = []
            self.refusals = []
            self.attempt(play, self.check_play, play)

            # The remedy for a handler depends on all notifications of its play.
            for subject, refusal in self.refusals:
                reason = explain(refusal, subject, self.notifiers_of(subject, set()) if is_handler(subject) else [])
                place = source_of(subject)
                messages.setdefault((place.rpartition(":")[0], reason), place + ": " + reason)

        return list(messages.values())

    def attempt(self, subject, check, *arguments):
        try:
            check(*arguments)
        except (Refusal, AnsibleError) as refusal:
            self.refusals.append((subject, refusal))

    def scope_of(self, play, task, host):
        variables = self.variable_manager.get_vars(play=play, host=host, task=task)
        variables["ansible_search_path"] = (task.get_search_path() if task else []) + [self.loader.get_basedir()]
        return Scope(self.loader, variables, self.future, has_facts=False)

    def check_play(self, play):
        scope = self.scope_of(play, None, None)
        self.rules.check_code(play, scope, play.hosts)
        if scope.evaluate(play.hosts) is UNKNOWN:
            raise Refusal("the play's hosts are unknown: set the variables of %s in vars" % play.hosts)

        play.hosts = [str(pattern) for pattern in leaves_of(scope.evaluate(play.hosts))]
        if self.host not in self.rules.hosts_of(play) and not may_match(groups_of(play), self.possible_groups):
            self.walk(play, play.compile() + play.compile_roles_handlers() + play.handlers, self.visit_foreign)
            return

        for prompt in play.vars_prompt or []:
            if prompt["name"] not in self.variable_manager.extra_vars:
                raise Refusal("vars_prompt asks for %s, but nobody can answer: set it in vars" % prompt["name"])

        if scope.pattern(play.strategy).rsplit(".", 1)[-1] not in ("linear", "free", "host_pinned"):
            raise Refusal("the strategy %s needs a controller: remove it from the play" % play.strategy)

        self.attempt(play, self.rules.check_concurrency, play, "serial", scope.evaluate(play.serial))
        if play.max_fail_percentage is not None and not play.serial:
            self.attempt(play, self.rules.check_concurrency, play, "max_fail_percentage", 1)

        self.check_variable_files(play, self.scope_of(play, None, self.host))
        self.walk(play, play.compile(), self.visit)

        # A handler may notify another.
        handlers = list(tasks_in(play.compile_roles_handlers() + play.handlers))
        while due := [handler for handler in handlers if self.direct_notifiers_of(handler)]:
            handlers = [handler for handler in handlers if all(handler is not other for other in due)]
            self.walk(play, due, self.visit)

    def check_variable_files(self, play, scope):
        """Checks vars_files. Ansible skips a file whose name depends on a fact until it has that fact."""
        self.rules.check_code(play, scope, play.vars_files)
        for name in leaves_of(play.get_vars_files()):
            files = find_files(scope.pattern(name), "vars", scope.search_path)
            if scope.evaluate(name) is UNKNOWN:
                self.note_variables(files)

    def note_notifications(self, task, scope):
        names = scope.evaluate(as_list(task.notify))
        for name in ["*"] if names is UNKNOWN else leaves_of(names):
            self.notifications.append(Notification(task, without_role(name)))

    def direct_notifiers_of(self, handler):
        names = ["*"] + [without_role(name) for name in [handler.name] + as_list(handler.listen)]
        return [task for task, name in self.notifications if name in names or is_code(handler.name)]

    def notifiers_of(self, handler, seen):
        """Returns the tasks that may make a handler run, also through the handlers that notify or include it."""
        notifiers = []
        for member in filter(is_handler, [handler, *ancestors_of(handler)]):
            for task in self.direct_notifiers_of(member):
                if id(task) not in seen:
                    seen.add(id(task))
                    notifiers += self.notifiers_of(task, seen) if is_handler(task) else [task]

        return notifiers

    def walk(self, play, blocks, visit, include=None):
        """Visits the tasks that the tags select. Tags see the variables of the dynamic include that added them."""
        variables = self.variable_manager.get_vars(play=play, task=include)
        for task in tasks_in(blocks):
            if not task.implicit and may_be_selected(play, task, variables):
                self.attempt(task, visit, play, task)

    def visit(self, play, task):
        """Checks a task of a play for this host, and notes what it means for later tasks."""
        module = module_of(task)
        own_scope = self.scope_of(play, task, self.host)
        try:
            scopes = self.rules.check_task(play, task, own_scope)
        finally:
            self.future.update({name: [] for name in self.rules.assigned if name not in self.future})

        # Nothing tells which files a command writes, so any later task may depend on them.
        while scopes and self.controller_writes:
            refusal = SkippableRefusal("for another host, it may change files on the controller before this host reads "
                                       "them, so commit those files and skip it")
            self.refusals.append((self.controller_writes.pop(0), refusal))

        # The play's other hosts may run what this one skips.
        if not scopes and self.may_reach_further(play, task) and self.rules.differs_by_host(play, own_scope, task.when):
            self.check_other_hosts(play, task)

        for scope in scopes:
            self.note_notifications(task, scope)
            if module == "include_vars":
                self.note_variables(source_files(task, scope), task.args.get("name"))
            elif module == "group_by":
                self.join_groups(new_groups(task, scope))

            self.include(play, task, scope, self.visit)

    def join_groups(self, patterns):
        for pattern in patterns:
            if "*" in pattern:
                self.possible_groups.add(pattern)
            else:
                self.inventory.add_host(HOST, self.inventory.add_group(pattern))
                self.inventory.reconcile_inventory()

    def note_variables(self, files, namespace=None):
        """Notes the variables that later tasks may get from some files."""
        for content in read_files(files).values():
            try:
                variables = dict(from_yaml(trust(content.decode())))
            except Exception:  # the file is only one of the possibilities
                continue

            for name, value in ({namespace: variables} if namespace else variables).items():
                self.future.setdefault(name, []).append(value)
                self.rules.assigned.add(name)

    def visit_foreign(self, play, task):
        """Checks that a task of a play for other hosts has no effect on this one."""
        module = module_of(task)
        hosts = self.rules.hosts_of(play)
        if module == "add_host":
            raise Refusal("add_host may add this host to other plays: add hosts to the inventory instead")

        # A play for localhost runs here, because its assertions may stop the playbook.
        if is_controller_only(hosts):
            scopes = self.rules.check_task(play, task, self.foreign_scope(play, task, hosts[0]), is_own=False)
            if scopes and module not in CONTROLLER_MODULES:
                raise SkippableRefusal("its play is for localhost, but there is no controller")

        self.rules.note_assignments(task)
        if module == "group_by":
            self.rules.partial_groups.update(new_groups(task, self.scope_of(play, task, None)))

        if self.may_reach_further(play, task):
            self.check_other_hosts(play, task)

    def other_hosts(self, play):
        """Returns the hosts apart from this one that may run a play."""
        hosts = self.inventory.hosts.values() if self.rules.has_unknown_hosts(play) else self.rules.hosts_of(play)
        return [host for host in hosts if host.name != HOST]

    def may_reach_further(self, play, task):
        """Reports whether a task may affect more than its own host. It saves computing every host's scope."""
        if task.delegate_to or may_download(task) or module_of(task) in INCLUDE_MODULES:
            return True

        if task.connection not in SSH_CONNECTIONS or "ansible_connection" in {**play.vars, **task.get_vars()}:
            return True

        return any(self.is_other_controller(host.name) for host in self.other_hosts(play))

    def is_other_controller(self, name):
        """Is like Rules.is_controller, except where every host manages itself with a local connection."""
        return name in CONTROLLER_NAMES or (self.rules.is_controller(name) and not self.rules.is_controller(HOST))

    def check_other_hosts(self, play, task):
        """Checks what a task does to this host and to the controller when other hosts run it."""
        if module_of(task) in INCLUDE_MODULES:
            self.include_foreign(play, task)
            return

        for host in self.other_hosts(play):
            for scope in possible_iterations(task, self.foreign_scope(play, task, host)):
                target = scope.pattern(task.delegate_to or host.name)
                if target == HOST or "*" in target:
                    raise SkippableRefusal("delegate_to in a play for %s may run it on this host" % host.name)

                is_local = connection_of(task, scope) in ("local", "*") and not self.rules.is_controller(HOST)
                is_on_controller = is_local or self.is_other_controller(target)
                if may_download(task) or (is_on_controller and module_of(task) not in READING_MODULES):
                    self.controller_writes.append(task)

    def include_foreign(self, play, task):
        """Visits the tasks that a dynamic include adds for other hosts, once for each distinct file and item."""
        visited = set()
        for host in self.other_hosts(play):
            try:
                for scope in possible_iterations(task, self.foreign_scope(play, task, host)):
                    arguments = [scope.pattern(argument) for argument in leaves_of(task.args)]
                    key = repr((arguments, scope.variables.get(loop_variable(task))))
                    if key not in visited:
                        visited.add(key)
                        self.include(play, task, scope, self.visit_foreign)
            except MissingSecret:  # it is for the other hosts
                continue

    def foreign_scope(self, play, task, host):
        """Returns the scope of a task on another host. Without its Vault files, only the groups are known."""
        future = {name: [] for name in self.rules.assigned}
        try:
            variables = self.scope_of(play, task, host).variables
        except MissingSecret:
            variables = {**self.scope_of(play, task, None).variables, "inventory_hostname": host.name}
            code = [task._ds, [condition_as_code(condition) for condition in task.when]]
            names = {reference.name for reference in Scope(self.loader, {}, {}, has_facts=False).references(code)}
            future.update({name: [] for name in names - {"groups", "inventory_hostname"}})

        return Scope(self.loader, variables, future, has_facts=False)

    def include(self, play, task, scope, visit):
        """Visits the tasks that a dynamic include may add."""
        module = module_of(task)
        outer_includes = [parent.get_path() for parent in ancestors_of(task) if not isinstance(parent, Block)]
        if module not in INCLUDE_MODULES or task.get_path() in outer_includes:
            return

        parent = task.copy(exclude_parent=True)
        parent._parent = task._parent
        if task.loop is not None:
            name = loop_variable(task)
            parent.vars = {**parent.vars, name: UNKNOWN_ITEM if name in scope.future else scope.variables[name]}

        if module == "include_role":
            self.walk(play, self.load_role(play, parent, scope), visit, parent)
            return

        parent_block = parent.build_parent_block()  # only the first call has the keywords of apply
        nearby = scope.with_variable("ansible_search_path", [os.path.dirname(task.get_path())] + scope.search_path)
        for path in read_files(source_files(task, nearby)):
            try:
                blocks = load_list_of_blocks(
                    self.load_yaml(path) or [], play=play, parent_block=parent_block, role=task._role,
                    use_handlers=is_handler(task), loader=self.loader, variable_manager=self.variable_manager)
            except Exception:  # a run will report the error if it gets here
                continue

            self.walk(play, blocks, visit, parent)

    def load_yaml(self, path):
        if "trusted_as_template" in inspect.signature(self.loader.load_from_file).parameters:  # since Ansible 2.19
            return self.loader.load_from_file(path, trusted_as_template=True)

        return self.loader.load_from_file(path)

    def load_role(self, play, include, scope):
        """Returns the blocks that an include_role adds."""
        include._role_name = scope.evaluate(include._role_name)
        include._from_files = scope.evaluate(include._from_files)
        if include._role_name is UNKNOWN or include._from_files is UNKNOWN:
            return []

        try:
            return include.get_block_list(play=play, variable_manager=self.variable_manager, loader=self.loader)[0]
        except Exception:  # a run will report the error if it gets here
            return []
