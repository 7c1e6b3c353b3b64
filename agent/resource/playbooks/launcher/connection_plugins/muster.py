"""Runs commands on this machine as they would run over SSH: as the login user, in that user's home directory.

Ansible's local connection runs everything as root and in the playbook's directory, so files would get other owners and
relative paths other meanings.
"""

import grp
import os
import pwd
import re
import shlex
import subprocess

from ansible.errors import AnsibleConnectionFailure, AnsibleError
from ansible.plugins.connection import ConnectionBase

DOCUMENTATION = """
name: muster
short_description: Stands in for ssh on the host itself
description: Stands in for ssh on the host itself.
author: Muster
extends_documentation_fragment: [connection_pipelining]
options:
  remote_user:
    description: The user that a controller would log in as.
    ini: [{section: defaults, key: remote_user}]
    vars: [{name: ansible_user}, {name: ansible_ssh_user}]
    keyword: [{name: remote_user}]
"""

ROOT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
USER_PATH = "/usr/local/bin:/usr/bin:/bin:/usr/games"

# These methods only change the user, which root can do by itself. That needs no password, and sudo would write each
# command to the journal, with the secrets in its environment.
PLAIN_BECOME_METHODS = ("sudo", "su", "doas")


def find_account(name):
    try:
        return pwd.getpwuid(int(name.lstrip("#"))) if name.lstrip("#").isdigit() else pwd.getpwnam(name)
    except KeyError:
        return None


def find_setting(path, pattern):
    """Returns the first group of the first line in a file that matches a pattern, or None."""
    try:
        with open(path, errors="replace") as file:
            match = re.search(pattern, file.read(), re.MULTILINE)
    except OSError:
        return None

    return match and match[1]


def umask_of(account):
    """Returns the umask of a user's session, according to pam_umask(8) if the machine uses that module."""
    module = r"^session\s.*\spam_umask\.so(.*)"
    debian_options = find_setting("/etc/pam.d/common-session", module)
    options = find_setting("/etc/pam.d/postlogin", module) if debian_options is None else debian_options
    if options is None:
        return 0o022

    if explicit := re.search(r"\bumask=([0-7]+)", options):
        return int(explicit[1], 8)

    umask = int(find_setting("/etc/login.defs", r"^UMASK\s+([0-7]+)") or "022", 8)

    # A user's private group gets the user's own permissions. Debian and Ubuntu do that by default.
    has_user_groups = "usergroups" in options.split() or (debian_options is not None and "nousergroups" not in options)
    if has_user_groups and account.pw_uid != 0 and has_private_group(account):
        umask = (umask & ~0o070) | ((umask >> 3) & 0o070)

    return umask


def has_private_group(account):
    try:
        return grp.getgrgid(account.pw_gid).gr_name == account.pw_name
    except KeyError:
        return False


def account_environment(account):
    """Returns the variables that PAM sets for a user."""
    env = {key: value for key, value in os.environ.items() if key.lower().endswith("_proxy")}
    env["PATH"] = ROOT_PATH if account.pw_uid == 0 else USER_PATH
    for name in filter(os.path.isfile, ("/etc/environment", "/etc/default/locale")):
        with open(name, errors="replace") as file:
            for line in file:
                key, is_set, value = line.strip().removeprefix("export ").partition("=")
                if is_set and key.isidentifier():
                    env[key] = value.strip("\"'")

    env.update(HOME=account.pw_dir, USER=account.pw_name, LOGNAME=account.pw_name, SHELL=account.pw_shell)
    return env


def session_environment(login):
    """Returns the variables of an SSH session."""
    env = account_environment(login)
    env["SSH2_CLIENT"] = ""  # it makes bash read ~/.bashrc
    if os.path.isdir("/run/user/%d" % login.pw_uid):
        env["XDG_RUNTIME_DIR"] = "/run/user/%d" % login.pw_uid

    return env


def become_environment(method, login, account):
    env = account_environment(account)
    if method == "sudo":
        env.update(PATH=ROOT_PATH, SUDO_USER=login.pw_name, SUDO_UID=str(login.pw_uid), SUDO_GID=str(login.pw_gid))

    return env


class Connection(ConnectionBase):
    transport = "muster"
    has_pipelining = True
    is_becoming = False  # Ansible has asked to run the next command as the become user

    def _connect(self):
        self._connected = True
        return self

    def close(self):
        self._connected = False

    def get_option(self, option, hostvars=None):
        value = super().get_option(option, hostvars)

        # If a task becomes another user anyway, it doesn't matter that the controller's account is missing here.
        if option == "remote_user" and (not value or (self.become and not find_account(str(value)))):
            return "root"

        return value

    def set_become_plugin(self, plugin):
        super().set_become_plugin(plugin)
        if not plugin:
            return

        original = plugin.build_become_command

        def build_become_command(command, shell):
            self.is_becoming = True
            return command if self.becomes_plainly() else original(command, shell)

        plugin.build_become_command = build_become_command

    def becomes_plainly(self):
        return self.become.name.rsplit(".", 1)[-1] in PLAIN_BECOME_METHODS

    def exec_command(self, cmd, in_data=None, sudoable=True):
        name = str(self.get_option("remote_user"))
        login = find_account(name)
        if not login:
            raise AnsibleConnectionFailure("the login user %s does not exist: set ansible_user in vars" % name)

        account = login
        shell = ["/bin/sh" if login.pw_shell.endswith(("nologin", "false")) else login.pw_shell or "/bin/sh"]
        directory = login.pw_dir
        env = session_environment(login)
        if self.is_becoming:
            self.is_becoming = False
            account = self.become_account()
            shell = ["/bin/sh"]
            env = become_environment(self.become.name, login, account)
            if {"-", "-i", "-l", "--login"} & set(shlex.split(self.become.get_option("become_flags") or "")):
                shell = [account.pw_shell, "-l"]
                directory = account.pw_dir

        done = subprocess.run(
            shell + ["-c", cmd], input=in_data or b"", capture_output=True, check=False, env=env,
            umask=umask_of(account), cwd=directory if os.path.isdir(directory) else "/",
            user=account.pw_uid, group=account.pw_gid, extra_groups=os.getgrouplist(account.pw_name, account.pw_gid))
        return done.returncode, done.stdout, done.stderr

    def become_account(self):
        """Returns the account for a command with become. Other methods than the plain ones start as root."""
        name = str(self.become.get_option("become_user") or "root") if self.becomes_plainly() else "root"
        account = find_account(name)
        if not account:
            raise AnsibleError("the become user %s does not exist" % name)

        return account

    # The login user transfers files, because root must not follow that user's links.

    def put_file(self, in_path, out_path):
        with open(in_path, "rb") as file:
            self.transfer("cat >" + shlex.quote(out_path), file.read())

    def fetch_file(self, in_path, out_path):
        with open(out_path, "wb") as file:
            file.write(self.transfer("cat <" + shlex.quote(in_path)))

    def transfer(self, command, content=None):
        status, stdout, stderr = self.exec_command(command, content)
        if status != 0:
            raise AnsibleError("failed to transfer a file: " + stderr.decode(errors="replace"))

        return stdout
