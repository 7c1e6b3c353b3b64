"""Lets Ansible read Vault files without their password.

The client has decrypted them, and the job has each plaintext under the digest of its ciphertext. The tree keeps the
encrypted files, so variables have their usual precedence, and no plaintext is written to the tree.
"""

import base64
import hashlib
import os

from ansible.errors import AnsibleError
from ansible.parsing.vault import VaultLib

from muster_run import JOB, TREE, Refusal

HEADER = b"$ANSIBLE_VAULT;"


class MissingSecret(Refusal):
    """The host was not given the plaintext of something that it needs."""


def compact(text):
    """Removes all whitespace, because YAML indents an inline value."""
    return b"".join(text.split())


def find_file(ciphertext):
    """Returns the name of the file that has a compact ciphertext. Ansible doesn't always know it."""
    for directory, _, names in os.walk(TREE):
        for name in names:
            path = os.path.join(directory, name)
            if os.path.isfile(path):
                with open(path, "rb") as file:
                    if ciphertext in compact(file.read()):
                        return os.path.relpath(path, TREE)

    return "a file outside the tree"


def plaintext_of(vaulttext):
    """Returns the decrypted bytes, or raises MissingSecret."""
    ciphertext = compact(vaulttext if isinstance(vaulttext, bytes) else str(vaulttext).encode())
    secret = (JOB["vault"] or {}).get(hashlib.sha256(ciphertext).hexdigest())
    if secret is None:
        raise MissingSecret(
            "it needs %s, which Ansible Vault has encrypted: if this host should read that file, add it to the "
            "!vault setting that the playbook has as vault" % find_file(ciphertext))

    return base64.b64decode(secret["content"])


def read(path):
    """Returns the content of a file, decrypted if necessary."""
    with open(path, "rb") as file:
        content = file.read()

    return plaintext_of(content) if content.startswith(HEADER) else content


def install():
    original = VaultLib.decrypt_and_get_vault_id

    def decrypt(vault, vaulttext, *args, **kwargs):
        # The filter unvault brings its own password.
        try:
            return original(vault, vaulttext, *args, **kwargs)
        except AnsibleError:
            return plaintext_of(vaulttext), None, None

    VaultLib.decrypt_and_get_vault_id = decrypt
