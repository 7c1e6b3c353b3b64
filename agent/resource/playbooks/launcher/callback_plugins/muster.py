"""Reports the tasks of a playbook to Muster's agent, and keeps them on this machine.

The agent loads this file as Ansible's stdout callback, so Ansible refuses to start without it. It appends one line of
JSON to the file "events" next to it for each call of a module and for the end of each task. events.go reads them.

A callback alone is not enough: it sees no arguments of a task with no_log, and cannot stop a delegated task. So this
plugin also wraps the run method of every action. Workers inherit the wrapper, because Ansible forks them.
"""

import hashlib
import json
import os

from ansible.errors import AnsibleActionFail, AnsibleConnectionFailure
from ansible.module_utils.parsing.convert_bool import boolean
from ansible.playbook.handler import Handler
from ansible.plugins.action import ActionBase
from ansible.plugins.callback import CallbackBase
from ansible.utils.multiprocessing import context as multiprocessing_context

SCRATCH = os.path.dirname(os.path.abspath(__file__))
HOST = os.environ["MUSTER_HOST"]
LOCAL_NAMES = ("localhost", "127.0.0.1", "::1")
KNOWN_COLLECTIONS = ("ansible.builtin.", "ansible.legacy.", "community.general.")
FILE_MODULES = ("assemble", "blockinfile", "copy", "file", "get_url", "ini_file", "lineinfile", "replace", "template")
PACKAGE_MODULES = ("apk", "apt", "dnf", "dnf5", "package", "pacman", "yum", "zypper")
SERVICE_MODULES = ("service", "systemd", "systemd_service", "sysvinit")
MAX_TEXT = 256 * 1024
STAND_IN = b"# Muster sends no encrypted files to hosts."  # see syncEntry in tree.go


def emit(event):
    with open(os.path.join(SCRATCH, "events"), "a") as events:
        events.write(json.dumps(event, default=str) + "\n")


def module_of(task):
    name = str(getattr(task, "resolved_action", None) or task.action)
    return name.rsplit(".", 1)[-1] if name.startswith(KNOWN_COLLECTIONS) else name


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


def refusal_of(task, variables):
    """Returns why a task must not run, or None. The local connection would run the task of any host on this machine."""
    if variables.get("inventory_hostname") != HOST or HOST not in variables.get("groups", {}).get(HOST, [HOST]):
        return "%s is also the name of a group, whose plays would run here: set host" % HOST

    if task.delegate_to and task.delegate_to not in LOCAL_NAMES + (HOST,):
        return "it is delegated to %s, but a playbook stays on its host" % task.delegate_to

    return None


class Notifications:
    """Keeps the notifications whose handlers have not run, and repeats them in the next run.

    Ansible drops them when a run fails. The retry would find the file already changed, and succeed while the service
    still has its old configuration. Each notification is an empty file, so it survives the agent's death too.
    """

    def __init__(self):
        self.directory = os.environ.get("MUSTER_NOTIFICATIONS")  # a check has none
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


def guard_transfers():
    """Keeps tasks from overwriting a file with the stand-in of an encrypted file."""
    original_transfer = ActionBase._transfer_file

    def transfer(action, local_path, remote_path):
        with open(local_path, "rb") as source:
            if STAND_IN in source.read(MAX_TEXT):
                raise AnsibleActionFail("it needs a file that Ansible Vault has encrypted: pass the content in vars")

        return original_transfer(action, local_path, remote_path)

    ActionBase._transfer_file = transfer


def wrap_actions(notifications):
    """Makes every action refuse the tasks of other hosts, and report what it was called with."""
    original_init = ActionBase.__init__
    running = []  # actions call other actions, as template calls copy, but only the outermost one is the task

    def init(action, *args, **kwargs):
        original_init(action, *args, **kwargs)
        original_run = action.run

        def run(tmp=None, task_vars=None):
            task = action._task
            if running:
                return original_run(task_vars=task_vars)

            # Unlike an ordinary failure, this one cannot be hidden by ignore_errors, failed_when or rescue.
            refusal = refusal_of(task, task_vars)
            if refusal:
                raise AnsibleConnectionFailure(refusal)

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


class CallbackModule(CallbackBase):
    CALLBACK_VERSION = 2.0
    CALLBACK_TYPE = "stdout"
    CALLBACK_NAME = "muster"

    def __init__(self, *args, **kwargs):
        super().__init__(*args, **kwargs)
        if multiprocessing_context.get_start_method() != "fork":
            raise SystemExit("Muster does not support this version of Ansible, because it does not fork its workers")

        self.notifications = Notifications()
        self.handlers_ran = False
        wrap_actions(self.notifications)
        guard_transfers()

    def end_task(self, result, status, message=""):
        # Ansible 2.19 made these attributes public.
        task = getattr(result, "task", None) or result._task
        host = getattr(result, "host", None) or result._host
        hides_changes = task.changed_when in (False, [False])
        self.handlers_ran = isinstance(task, Handler) and status != "failed"
        emit({"task": {
            "name": str(task.name or task.action),
            "role": task._role.get_name() if task._role else "",
            "source": str(task.get_path()).replace(os.getcwd() + "/", ""),
            "status": status,
            "message": message,
            "isHandler": isinstance(task, Handler),
            "isProbe": hides_changes and task.check_mode is False,
            "hidesChanges": hides_changes,
            "isUnlisted": str(host.vars.get("inventory_file")).startswith(SCRATCH),
        }})

    def v2_playbook_on_task_start(self, task, is_conditional):
        if self.handlers_ran:
            self.notifications.after_handlers()

    def v2_runner_on_ok(self, result):
        self.end_task(result, "changed" if result.is_changed() else "ok")

    def v2_runner_on_skipped(self, result):
        self.end_task(result, "skipped")

    def v2_runner_on_failed(self, result, ignore_errors=False):
        values = getattr(result, "result", None) or result._result
        self.end_task(result, "ignored" if ignore_errors else "failed", failure_message(values))

    def v2_runner_on_unreachable(self, result):
        self.v2_runner_on_failed(result)
