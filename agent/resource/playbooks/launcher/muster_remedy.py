"""Tells the user how to keep a refused task from running."""

from ansible import context
from ansible.playbook.play import Play

from muster_jinja import is_code, leaves_of
from muster_run import SkippableRefusal, ancestors_of, is_handler, source_of


def explain(refusal, subject, notifiers=()):
    """Returns the message for a refused task or play. For a handler, notifiers has the tasks that may notify it."""
    reason = str(refusal).partition("\n")[0]
    if not isinstance(refusal, SkippableRefusal):
        return reason

    remedies = [refusal.alternative] if refusal.alternative else []
    if is_handler(subject):
        remedies.append(handler_advice(notifiers))
    elif not isinstance(subject, Play):
        remedies.append(task_advice(subject))

    return "%s: %s" % (reason, ", or ".join(remedies))


def skipping_tags(task):
    """Returns the tags that skip a task, its own before those around it.

    A task doesn't inherit the tags of a dynamic include, but is skipped with that include.
    """
    tags = []
    for member in reversed([task, *ancestors_of(task)]):
        own = {str(tag) for tag in leaves_of(member.tags) if not is_code(tag)} - set(tags)
        tags = sorted(own) + tags

    # Skipping one of these would skip what the playbook is meant to do.
    essential = ("always", "never", *context.CLIARGS["tags"])
    return [tag for tag in tags if tag not in essential]


def task_advice(task):
    tags = skipping_tags(task)
    if len(tags) > 1:
        advice = "add one of its tags (%s) to skipTags" % ", ".join(sorted(tags))
    elif tags:
        advice = "add %s to skipTags" % tags[0]
    else:
        advice = "tag it and add that tag to skipTags"

    if task.register:
        advice += ", and also skip the tasks that read its result"

    return advice


def handler_advice(notifiers):
    advice = "set when: false on this handler"
    tags = dict.fromkeys(skipping_tags(task)[0] for task in notifiers if skipping_tags(task))
    untagged = dict.fromkeys(source_of(task) for task in notifiers if not skipping_tags(task))

    steps = []
    if tags:
        steps.append("add %s to skipTags" % " and ".join(tags))

    if untagged:
        steps.append("tag %s and add that tag to skipTags" % ", ".join(untagged))

    if steps:
        advice += ", or skip the tasks that notify it (%s)" % "; ".join(steps)

    return advice
