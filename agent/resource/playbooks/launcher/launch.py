"""Runs ansible-playbook for this host alone, as a controller would run it for the whole inventory.

Its arguments are those of ansible-playbook, without the inventory. Ansible has no options for most of this, so the
launcher wraps its methods. Workers inherit the wrappers, because Ansible forks them. DESIGN.md gives the overview.
"""

import glob
import os
import sys
import traceback

sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))

from ansible.cli.playbook import PlaybookCLI  # it must be the first import of Ansible

from ansible import constants
from ansible.errors import AnsibleError
from ansible.executor.playbook_executor import PlaybookExecutor
from ansible.executor.task_executor import TaskExecutor
from ansible.parsing.dataloader import DataLoader
from ansible.playbook.block import Block
from ansible.playbook.play import Play
from ansible.plugins.loader import callback_loader, connection_loader
from ansible.plugins.strategy import StrategyBase
from ansible.utils.multiprocessing import context as multiprocessing_context
from ansible.vars.manager import VariableManager

import muster_vault
from muster_jinja import Scope, is_code, leaves_of
from muster_preflight import Preflight
from muster_remedy import explain
from muster_rules import SSH_CONNECTIONS, Rules, check_location
from muster_run import (CONTROLLER_NAMES, HOST, JOB, SCRATCH, TREE, Refusal, ancestors_of, emit, is_below,
                        is_controller_only, is_probe, source_of)


def wrap(owner, name):
    """Replaces a method with the decorated function, which gets the original as its first argument."""
    original = getattr(owner, name)
    return lambda wrapper: setattr(owner, name, lambda *args, **kwargs: wrapper(original, *args, **kwargs))


def project_inventories():
    """Returns the paths of the inventories that the attribute or the project's ansible.cfg names."""
    paths, origin = constants.config.get_config_value_and_origin("DEFAULT_HOST_LIST")
    if JOB["inventory"]:
        paths = [os.path.join(TREE, JOB["inventory"])]
    elif origin == "default":
        paths = []

    for path in paths:
        if not is_below(path, TREE) or not os.path.exists(path):
            name = path.removeprefix(TREE + "/")
            raise Refusal("the inventory %s is not in the tree: add it, or set inventory" % name)

    directories = glob.glob("**/group_vars/*", recursive=True) + glob.glob("**/host_vars/*", recursive=True)
    scoped = [path for path in directories if not path.startswith(("roles/", "collections/", "group_vars/all"))]
    if scoped and not paths and not JOB["groups"] and HOST not in CONTROLLER_NAMES:
        raise Refusal("the tree has %s, but the playbook names no inventory: set inventory or groups" % scoped[0])

    return paths


def check_configuration(playbook):
    """Refuses a project that is meant to be run from another directory than the top of the tree."""
    nearby = os.path.join(os.path.dirname(playbook), "ansible.cfg")
    if os.path.exists(nearby) and not os.path.exists("ansible.cfg"):
        raise Refusal("Ansible would not read %s: make its directory the top of the tree" % os.path.relpath(nearby))


def inventory_arguments(paths):
    """Returns the arguments for the inventories. One more has the host, if the attributes place it."""
    if JOB["groups"] or not paths:
        paths = paths + [os.path.join(SCRATCH, "inventory.ini")]
        with open(paths[-1], "w") as file:
            file.write(HOST + "\n" + "".join("[%s]\n%s\n" % (group, HOST) for group in JOB["groups"] or []))

    return ["--inventory=" + path for path in paths]


def create_rules(inventory, variable_manager):
    """Returns the rules for a run, after checking that the inventory has this host."""
    if HOST in inventory.groups:
        raise Refusal("%s is also the name of a group: set host" % HOST)

    host = inventory.get_host(HOST)
    if not host:
        similar = [name for name in inventory.hosts if name.split(".")[0] == HOST.split(".")[0]]
        hint = " (perhaps to %s)" % similar[0] if similar else ""
        raise Refusal("the inventory does not list %s: add it, or set host%s or groups" % (HOST, hint))

    # Other hosts may be placed by attributes too, and no inventory has those.
    is_unlisted = is_below(host.vars.get("inventory_file") or "/", SCRATCH) and HOST not in CONTROLLER_NAMES
    partial_groups = [group.name for group in host.get_groups()] if is_unlisted else JOB["groups"] or []
    return Rules(inventory, variable_manager, partial_groups)


def run_preflight(loader, rules, playbook):
    """Exits if the playbook is refused. It forks, because a preflight changes Ansible's caches and inventory."""
    child = os.fork()
    if child != 0:
        if os.waitpid(child, 0)[1] != 0:
            sys.exit(1)

        return

    try:
        refusals = Preflight(loader, rules).run(playbook)
    except (Refusal, AnsibleError) as refusal:
        refusals = [str(refusal)]
    except BaseException:
        traceback.print_exc()
        os._exit(1)

    for refusal in refusals:
        emit({"refusal": refusal})

    os._exit(1 if refusals else 0)


def run_only_this_host():
    """Makes each play run the batch of this host alone. With --limit, variables would lack the other hosts."""
    batch = []

    @wrap(PlaybookExecutor, "_get_serialized_batches")
    def get_batches(original, executor, play):
        for hosts in original(executor, play):
            if is_controller_only(hosts):
                return [hosts]

            for host in hosts:
                if host.name == HOST:
                    batch[:] = [member.name for member in hosts]
                    return [[host]]

        return []

    @wrap(VariableManager, "_get_magic_variables")
    def get_magic_variables(original, *args, **kwargs):
        variables = original(*args, **kwargs)
        variables["ansible_diff_mode"] = False
        if "ansible_play_batch" in variables:
            variables["ansible_play_batch"] = variables["play_hosts"] = list(batch)

        return variables

    @wrap(connection_loader, "get_with_context")
    def get_connection(original, name, *args, **kwargs):
        is_ssh = name.rsplit(".", 1)[-1] in SSH_CONNECTIONS and not kwargs.get("class_only")
        return original("muster" if is_ssh else name, *args, **kwargs)


def skip_foreign_secrets(loader, inventory):
    """Keeps the vars_files of a play for other hosts from needing their Vault files here."""

    def is_readable(name):
        try:
            muster_vault.read(loader.path_dwim(name))
        except muster_vault.MissingSecret:
            return False
        except OSError:  # Ansible looks in more places
            pass

        return True

    @wrap(Play, "get_vars_files")
    def get_vars_files(original, play):
        files = original(play)
        hosts = play.hosts or play._ds.get("hosts")  # Ansible loads the roles first
        if not files or any(is_code(pattern) for pattern in leaves_of(hosts)):
            return files

        is_own = any(host.name == HOST for host in inventory.get_hosts(hosts, ignore_restrictions=True))
        return [entry for entry in files if is_own or all(map(is_readable, leaves_of(entry)))]


def guard_tasks(loader, rules):
    """Applies the rules to each task as it starts, and keeps a check from changing the machine."""

    @wrap(StrategyBase, "_queue_task")
    def queue_task(original, strategy, host, task, variables, *args, **kwargs):
        search_path = task.get_search_path() + [loader.get_basedir()]
        scope = Scope(loader, {**variables, "ansible_search_path": search_path}, {}, has_facts=True)
        play = next(parent._play for parent in ancestors_of(task) if isinstance(parent, Block))
        try:
            rules.check_task(play, task, scope, is_own=host.name == HOST)
        except Refusal as refusal:
            raise Refusal("%s: %s" % (source_of(task), explain(refusal, task))) from None

        if JOB["isCheck"]:
            prepare_for_check(task)

        return original(strategy, host, task, variables, *args, **kwargs)

    @wrap(DataLoader, "path_dwim_relative_stack")
    def find_file(original, data_loader, paths, directory, source, *args, **kwargs):
        if str(source).startswith(("/", "~")):
            check_location(str(source), paths)

        return original(data_loader, paths, directory, source, *args, **kwargs)

    @wrap(TaskExecutor, "run")
    def run_in_worker(original, executor):
        try:
            return original(executor)
        except Refusal as refusal:
            emit({"refusal": "%s: %s" % (source_of(executor._task), refusal)})
            os._exit(1)


def prepare_for_check(task):
    # A controller would run the playbook once, so check_mode: false must not repeat a task's effect in every check.
    # Even a probe may have one. But a playbook that only observes has no other run, and needs the probe's result.
    if not (JOB["observes"] and is_probe(task)):
        task.check_mode = True

    # One task that can't be checked should not hide the drift of the later ones.
    is_rescued = any(isinstance(parent, Block) and parent.rescue for parent in ancestors_of(task))
    if not task.ignore_errors and not is_rescued:
        task.ignore_errors = True
        task.vars = {**task.vars, "muster_must_succeed": True}


def keep_own_callbacks():
    """Disables the callbacks that only report, such as to a chat or a log. The project's own may set variables."""
    paths = {name: callback_loader.find_plugin(name) or "/" for name in constants.CALLBACKS_ENABLED}
    constants.CALLBACKS_ENABLED[:] = [
        name for name, path in paths.items() if is_below(path, TREE) and "/ansible_collections/" not in path]


class Launcher(PlaybookCLI):
    @staticmethod
    def ask_passwords():
        return None, None

    def _play_prereqs(self):
        try:
            loader, inventory, variable_manager = super()._play_prereqs()
        except AnsibleError as error:
            raise Refusal("%s: the inventory must be static, in INI or YAML" % error) from None

        rules = create_rules(inventory, variable_manager)
        skip_foreign_secrets(loader, inventory)
        if JOB["isFirstRun"]:
            run_preflight(loader, rules, sys.argv[-1])

        keep_own_callbacks()
        run_only_this_host()
        guard_tasks(loader, rules)
        return loader, inventory, variable_manager


def main():
    if multiprocessing_context.get_start_method() != "fork":
        sys.exit("Muster does not support this version of Ansible, because it does not fork its workers")

    callback_loader.add_directory(os.path.join(SCRATCH, "callback_plugins"))
    connection_loader.add_directory(os.path.join(SCRATCH, "connection_plugins"))
    muster_vault.install()
    try:
        check_configuration(sys.argv[-1])
        Launcher.cli_executor(["ansible-playbook"] + inventory_arguments(project_inventories()) + sys.argv[1:])
    except Refusal as refusal:
        emit({"refusal": str(refusal)})
        sys.exit(1)


main()
