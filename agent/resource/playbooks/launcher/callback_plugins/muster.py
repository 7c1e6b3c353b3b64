"""Reports the tasks of a playbook to Muster's agent.

It is Ansible's stdout callback, and emits an event for each call of a module and for the end of each task. A callback
sees no arguments of a task with no_log, so this plugin also wraps the run method of every action.
"""

import hashlib
import json
import os

from ansible.module_utils.parsing.convert_bool import boolean
from ansible.playbook.block import Block
from ansible.playbook.handler import Handler
from ansible.plugins.action import ActionBase
from ansible.plugins.callback import CallbackBase

from muster_run import HOST, JOB, SCRATCH, ancestors_of, emit, hides_changes, is_probe, module_of, source_of, tasks_in

FILE_MODULES = ("assemble", "blockinfile", "copy", "file", "get_url", "ini_file", "lineinfile", "replace", "template")
PACKAGE_MODULES = ("apk", "apt", "dnf", "dnf5", "package", "pacman", "yum", "zypper")
SERVICE_MODULES = ("service", "systemd", "systemd_service", "sysvinit")
MAX_TEXT = 256 * 1024


def first(values, *keys):
    """Returns the value of the first key that is set."""
    return next((values[key] for key in keys if values.get(key) not in (None, "")), None)


def flag(args, key):
    """Returns a boolean argument, or None if it is not set."""
    return None if args.get(key) is None else boolean(args[key], strict=False)


def describe_file(module, args, result):
    # Only the result has the final path if dest is a directory or starts with a tilde.
    path = str(first(result, "dest", "path") or first(args, "path", "dest", "destfile", "name") or "")
    if not os.path.isabs(path):
        return {}

    state = str(args.get("state") or "")
    if module == "file" and state in ("link", "absent"):
        path = path.rstrip("/")
        path = os.path.join(os.path.realpath(os.path.dirname(path)), os.path.basename(path))
    else:
        path = os.path.realpath(path)

    call = {
        "kind": "path",
        "path": path,
        "exists": os.path.lexists(path),
        "state": state,
        "force": flag(args, "force"),
        "recurse": flag(args, "recurse"),
    }
    diffs = result.get("diff") or []
    for diff in diffs if isinstance(diffs, list) else [diffs]:
        before, after = diff.get("before"), diff.get("after")
        texts = [text.decode("utf-8", "replace") if isinstance(text, bytes) else text for text in (before, after)]
        if all(isinstance(text, str) and len(text) <= MAX_TEXT for text in texts) and texts[0] != texts[1]:
            call["before"], call["after"] = texts

    return call


def describe_packages(args):
    names = first(args, "name", "pkg", "package") or []
    if not isinstance(names, (list, tuple)):
        names = str(names).split(",")

    return {"kind": "package", "names": [str(name).strip() for name in names], "state": str(args.get("state") or "")}


def describe_service(args):
    if args.get("scope") not in (None, "system"):
        return {}

    name = first(args, "name", "service", "unit")
    return {
        "kind": "service",
        "names": [str(name)] if name else [],
        "state": str(args.get("state") or ""),
        "enabled": flag(args, "enabled"),
    }


def describe_call(task, args, result):
    """Returns the event for one call of a module. Of the arguments, it has only what names the managed objects."""
    module = module_of(task)
    call = {}
    if module in FILE_MODULES:
        call = describe_file(module, args, result)
    elif module in PACKAGE_MODULES:
        call = describe_packages(args)
    elif module in SERVICE_MODULES:
        call = describe_service(args)

    call.update(
        module=module,
        arguments=[str(key) for key, value in args.items() if value not in (None, "", False)],
        isCheck=bool(task.check_mode),
        isPrivate=bool(task.no_log or result.get("_ansible_no_log") or not task.diff),
        changed=bool(result.get("changed")),
        skipped=bool(result.get("skipped")),
        failed=bool(result.get("failed") or result.get("unreachable")),
    )
    if call["isPrivate"] or not call["isCheck"]:
        call.pop("before", None)
        call.pop("after", None)

    return {"call": call}


def key_of(task):
    """Identifies a task across edits of the tree, which change its line."""
    declared = getattr(task, "_ds", None) or {}  # task.name may have been rendered
    return "%s|%s" % (source_of(task).rpartition(":")[0], declared.get("name") or task.action)


class Notifications:
    """Keeps the notifications whose handlers have not run, and repeats them in the next run.

    Ansible drops them when a run fails. The retry would find the file already changed, and succeed while the service
    still has its old configuration. Each notification is an empty file, so it survives the agent's death too.
    """

    def __init__(self):
        self.directory = JOB["notifications"]  # a check has none
        self.current = os.path.join(SCRATCH, "notifications")  # from this run, which workers cannot keep in memory
        self.lost = set(os.listdir(self.directory)) if self.directory and os.path.isdir(self.directory) else set()

    def after_call(self, task, result):
        if not self.directory or not task.notify or task.check_mode or result.get("failed") or result.get("skipped"):
            return

        names = [task.notify] if isinstance(task.notify, str) else task.notify
        key = hashlib.sha256(json.dumps([str(name) for name in names]).encode()).hexdigest()

        # Other tasks may read a registered result, and repeat work that is not idempotent.
        if key in self.lost and not task.register:
            result["changed"] = True

        if result.get("changed"):
            for directory in (self.directory, self.current):
                os.makedirs(directory, 0o700, exist_ok=True)
                open(os.path.join(directory, key), "w").close()

    def after_handlers(self):
        for key in os.listdir(self.current) if os.path.isdir(self.current) else []:
            self.lost.discard(key)
            os.remove(os.path.join(self.directory, key))
            os.remove(os.path.join(self.current, key))


def wrap_actions(notifications):
    """Makes every action report what it was called with."""
    original_init = ActionBase.__init__
    running = []  # actions call other actions, as template calls copy, but only the outermost one is the task

    def init(action, *args, **kwargs):
        original_init(action, *args, **kwargs)
        original_run = action.run

        def run(tmp=None, task_vars=None):
            task = action._task
            if running:
                return original_run(task_vars=task_vars)

            arguments = dict(task.args)  # some actions change them
            running.append(action)
            try:
                result = original_run(task_vars=task_vars)
            finally:
                running.pop()

            notifications.after_call(task, result)
            emit(describe_call(task, arguments, result))
            return result

        action.run = run

    ActionBase.__init__ = init


def failure_message(result):
    """Returns why a task failed, without the values of its loop items."""
    items = [item for item in result.get("results") or [] if isinstance(item, dict)]
    failure = next((item for item in items if item.get("failed") or item.get("unreachable")), result)
    if "censored" in failure or failure.get("_ansible_no_log"):
        return "its message is hidden by no_log"

    parts = [failure.get("msg"), first(failure, "stderr", "module_stderr", "stdout")]
    return ": ".join(str(part).strip() for part in parts if part)[:2000]


def task_of(result):
    # Ansible 2.19 made the attributes of a result public.
    return getattr(result, "task", None) or result._task


class CallbackModule(CallbackBase):
    CALLBACK_VERSION = 2.0
    CALLBACK_TYPE = "stdout"
    CALLBACK_NAME = "muster"

    def __init__(self, *args, **kwargs):
        super().__init__(*args, **kwargs)
        self.notifications = Notifications()
        self.handlers_ran = False
        wrap_actions(self.notifications)

    def end_task(self, result, status, message=""):
        task = task_of(result)
        host = getattr(result, "host", None) or result._host
        if host.name != HOST and status != "failed":  # a play for localhost only asserts
            return

        includes = [parent for parent in ancestors_of(task) if not isinstance(parent, Block)]
        self.handlers_ran = isinstance(task, Handler) and status != "failed"
        emit({"task": {
            "name": str(task.name or task.action),
            "role": task._role.get_name() if task._role else "",
            "source": source_of(task),
            "keys": [key_of(member) for member in [task] + includes],
            "status": status,
            "message": message,
            "isHandler": isinstance(task, Handler),
            "isProbe": is_probe(task),
            "hidesChanges": hides_changes(task),
        }})

    def v2_playbook_on_play_start(self, play):
        for handler in tasks_in(play.handlers):
            emit({"dormant": key_of(handler)})

    def v2_playbook_on_task_start(self, task, is_conditional):
        if self.handlers_ran:
            self.notifications.after_handlers()

    def v2_runner_on_ok(self, result):
        self.end_task(result, "changed" if result.is_changed() else "ok")

    def v2_runner_on_skipped(self, result):
        emit({"dormant": key_of(task_of(result))})
        self.end_task(result, "skipped")

    def v2_runner_on_failed(self, result, ignore_errors=False):
        values = getattr(result, "result", None) or result._result
        status = "failed"
        if ignore_errors:
            status = "unchecked" if task_of(result).vars.get("muster_must_succeed") else "ignored"

        self.end_task(result, status, failure_message(values))

    def v2_runner_on_unreachable(self, result):
        self.v2_runner_on_failed(result)
