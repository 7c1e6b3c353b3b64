"""What all parts of the launcher share: the job that the agent has described, and the way to report back."""

import json
import os

from ansible.playbook.block import Block

SCRATCH = os.path.dirname(os.path.abspath(__file__))
TREE = os.getcwd()

with open(os.path.join(SCRATCH, "job.json")) as file:
    JOB = json.load(file)  # see launch in ansible.go

HOST = JOB["host"]
CONTROLLER_NAMES = ("localhost", "127.0.0.1", "::1")


class Refusal(BaseException):
    """Says why this host can't do what a controller would. Neither ignore_errors nor a plugin can catch it."""


class SkippableRefusal(Refusal):
    """A refusal that skipping the task avoids. muster_remedy says how. alternative is a remedy that keeps the task."""

    def __init__(self, reason, alternative=None):
        super().__init__(reason)
        self.alternative = alternative


def emit(event):
    """Appends one line of JSON to the report that events.go reads."""
    with open(os.path.join(SCRATCH, "events"), "a") as events:
        events.write(json.dumps(event, default=str) + "\n")


def is_below(path, directory):
    return (os.path.realpath(path) + "/").startswith(os.path.realpath(directory) + "/")


def is_controller_only(hosts):
    """Reports whether the hosts of a play are just localhost, and that is not this host's name."""
    return bool(hosts) and all(host.name in CONTROLLER_NAMES and host.name != HOST for host in hosts)


def module_of(task):
    name = str(getattr(task, "resolved_action", None) or task.action)
    is_known = name.startswith(("ansible.builtin.", "ansible.legacy.", "ansible.posix.", "community.general."))
    return name.rsplit(".", 1)[-1] if is_known else name


def source_of(task):
    """Returns the file and line of a task or play."""
    return str(task.get_path()).replace(TREE + "/", "")


def loop_variable(task):
    return getattr(task.loop_control, "loop_var", None) or "item"


def is_handler(task):
    """Reports whether a task is a handler, or was included by one."""
    return hasattr(task, "listen")


def hides_changes(task):
    return task.changed_when in (False, [False])


def is_probe(task):
    """Reports whether a task declares that it only reads something for later tasks, even during a check."""
    return hides_changes(task) and bool(task.register) and task.check_mode is False


def ancestors_of(task):
    """Yields the blocks and includes around a task, from the inside out."""
    parent = task._parent
    while parent is not None:
        yield parent
        parent = parent._parent


def tasks_in(blocks):
    for member in blocks:
        if isinstance(member, Block):
            yield from tasks_in(member.block + member.rescue + member.always)
        else:
            yield member
