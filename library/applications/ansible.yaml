# ```yaml
# settings:
#   ansible_packages: [ansible, python3-psycopg2]      # the package ansible has the community's collections
#   ansible_tasks:
#     - name: editor
#       module: community.general.alternatives
#       args: {name: editor, path: /usr/bin/vim.basic}
#     - name: reader
#       module: community.postgresql.postgresql_user
#       user: postgres
#       args: {name: reader}
#       secrets: {password: change me}
# ```
#
# Each task is a resource. The agent runs its module in check mode to see drift, and for real to correct it. No controller and no SSH is
# needed. Your own applications can use modules, too, on hosts that got this one before:
#
# ```yaml
# resources:
#   - collection: plugin.ansible
#     name: reader
#     attributes: {module: community.postgresql.postgresql_user, user: postgres, args: {name: reader, password: "${reader_password}"}}
# ```
#
# * A module is found among Python's packages, or in `/usr/share/ansible/collections`. Short names refer to `ansible.builtin`.
# * A module without check mode fails, and so does one whose check always reports a change, like `pip` with `extra_args`. Use the
#   resource type [`commands`](../resources/commands.md) there.
# * Modules that need Ansible's controller fail: use Muster's `files` for `template` and `copy`, and `packages` for `package`.
# * Uninstalling, or taking a task off the list, leaves what the module did. To remove it, set `state: absent`.
# * The application replaces nothing on the machine, so it has no guard. On an observed host, no module runs, not even in check mode.
# * Who may set `ansible_tasks` can do anything on the machine.
description: Makes any installed module of Ansible a resource that is watched for drift
compatibility:
  - {type: debian, version: "12"}
  - {type: debian, version: "13"}
  - {type: ubuntu, version: "22.04"}
  - {type: ubuntu, version: "24.04"}
  - {type: rhel, version: "9"}
parameters:
  - key: ansible_tasks
    description: modules to apply, in this order
    value: []
    schema:
      type: array
      items:
        type: object
        required: [name, module]
        additionalProperties: false
        properties:
          name: {type: string, pattern: '^\w[\w .-]*$', description: for tasks and drift}
          module: {type: string, pattern: '^(\w+\.\w+\.)?\w+$', description: name of the module}
          args: {type: object, description: its arguments; Jinja is not evaluated}
          secrets: {type: object, additionalProperties: {type: string, secret: true}, description: additional secret arguments}
          user: {type: string, default: root, description: who runs it}
  - key: ansible_packages
    description: additional packages, with collections or with the libraries that modules need
    value: []
    schema: {type: array, items: {type: string, pattern: '^[A-Za-z0-9][\w.+-]+$'}}
  - key: ansible_interval
    description: seconds between two checks of a resource
    value: 600
    schema: {type: integer, minimum: 5}
packages:
  - ansible-core
  - {name: "${item}", each: "${ansible_packages}"}
files:
  - name: plugin
    path: /etc/muster-agent/collections/ansible
    mode: 755
    content: |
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
resources:
  - collection: plugin.ansible
    name: task
    each: "${ansible_tasks}"
    place: after-services
    attributes:
      module: "${item.module}"
      args: "${(item.args!{}) + (item.secrets!{})}"
      user: "${item.user!'root'}"
