#!/usr/bin/python3 -I
# Managed by Muster. It runs modules as programs, and imports nothing of Ansible.
import json, os, pwd, re, subprocess, sys

DESCRIPTION = {
    "description": "Modules of Ansible",
    "interval": ${ansible_interval},
    "keep": True,
    "limits": {"readSeconds": 45, "applySeconds": 900, "memoryMiB": 1024},
    "schema": {
        "required": ["module"],
        "properties": {
            "module": {"type": "string", "pattern": r"^(\w+\.\w+\.)?\w+$", "writeOnly": True},
            "args": {"type": "object", "writeOnly": True},
            "user": {"type": "string", "writeOnly": True},
        },
    },
}
OWN = {"template": "files", "copy": "files", "package": "packages", "script": "commands", "shell": "commands", "raw": "commands"}


def python_name(module):
    collection, _, name = module.rpartition(".")
    if collection not in ("", "ansible.builtin", "ansible.legacy"):
        return f"ansible_collections.{collection}.plugins.modules.{name}"
    if name in OWN:
        sys.exit(f"{module} needs Ansible's controller: use Muster's collection {OWN[name]}")
    return "ansible.modules." + name


def run(attributes, check):
    module, args = attributes["module"], attributes.get("args", {})
    if any(key.startswith("_ansible") for key in args):
        sys.exit("args: remove the keys that begin with _ansible")
    try:
        user = pwd.getpwnam(attributes.get("user", "root"))
    except KeyError:
        sys.exit("user: the machine has no such user")
    env = {key: value for key, value in os.environ.items() if not key.startswith("MUSTER_")}
    env.update(HOME=user.pw_dir, USER=user.pw_name, LOGNAME=user.pw_name, PYTHONPATH="/usr/share/ansible/collections", PYTHONSAFEPATH="1")
    # Without no_log a module writes its arguments to the journal.
    args = dict(args, _ansible_check_mode=check, _ansible_no_log=True, _ansible_module_name=module, _ansible_remote_tmp="/tmp")
    done = subprocess.run(
        [sys.executable, "-m", python_name(module)], input=json.dumps({"ANSIBLE_MODULE_ARGS": args}), capture_output=True, text=True,
        cwd="/", env=env, user=user.pw_uid, group=user.pw_gid, extra_groups=os.getgrouplist(user.pw_name, user.pw_gid))
    answers = re.findall(r"^\{.*\}$", done.stdout, re.MULTILINE)
    if not answers and done.returncode == 0:
        sys.exit(f"{module} does nothing without Ansible's controller")
    if not answers:
        sys.exit(f"{module} cannot run; is its collection installed? " + done.stderr.strip().rpartition("\n")[2])
    result = json.loads(answers[-1])
    if result.get("failed") or done.returncode != 0:
        sys.exit(f"{module} failed: {result.get('msg', '')}")
    if result.get("skipped"):
        sys.exit(f"{module} has no check mode for these arguments: use Muster's collection commands")
    return result


if sys.argv[1] == "describe":
    print(json.dumps(DESCRIPTION))
    sys.exit()
request = json.load(sys.stdin)
if os.environ.get("MUSTER_ROOT"):
    sys.exit("modules cannot work below another root")
if request["ensure"] == "absent":
    sys.exit("ensure: remove it, and give the module state: absent in args")
answer = {"present": True}
if run(request["attributes"], sys.argv[1] == "read").get("changed"):
    answer["differs"] = request["attributes"]["module"] + " would change something"
print(json.dumps(answer))
