# Each keyword, special variable, level of precedence and plugin type of Ansible is in one of three classes. This file is the
# source of docs/reference/ansible-features.md. The cases are in test/machine/testdata/ansible.
refused:
  - what: A host that the inventory lacks
    note: Set the playbook's `host` or `groups`.
    cases: [inventory-lacks-host]
  - what: "`inventory` plugins and scripts, or an inventory outside the tree"
    note: Commit a static inventory in INI or YAML.
    cases: [inventory-script, inventory-plugin]
  - what: A Vault file or value that the host wasn't given
    note: Add the file to [`!vault`](site.md#ansible-vault).
    cases: [vault-missing-variables, vault-missing-fragment, vault-missing-inline]
  - what: A role or another file that Git ignores
    note: List it in the tree's [`include`](applications.md#directory-trees).
    cases: [ignored-role, ignored-variables]
  - what: "`serial` or `throttle` below the rollout's batch size, or without a rollout, as in an enrollment or with `enforce`"
    note: Run `muster apply` with `--batch`.
    cases: [serial, throttle]
  - what: "`any_errors_fatal`, or `max_fail_percentage` without `serial`, in a batch of several hosts"
    note: Pass `--batch 1`.
    cases: [any-errors-fatal]
  - what: "`run_once` or a conditional `end_play`, in a play for several hosts"
    note: Use a play for one host, or `end_host`.
    cases: [run-once, run-once-hidden, end-play]
  - what: "`delegate_to`, `delegate_facts` or `local_action`, from this host or to it"
    note: Use `skipTags`. Only tasks that [read the tree](ansible.md#tasks-that-read-the-tree) may be delegated to `localhost`.
    cases: [delegate-to-other, delegate-to-localhost, delegate-from-other-play, delegate-in-handler, local-action, delegate-command]
  - what: The owner, mode or times of a file on the controller
    note: Specify the value in the task.
    cases: [delegate-metadata]
  - what: A `connection` other than SSH, with its `cliconf`, `httpapi` and `netconf` plugins
    note: "If `local` means the host itself, set `ansible_connection: local` in `vars`."
    cases: [local-connection, local-connection-variable]
  - what: A play that changes `localhost`
    note: Use `skipTags`. If the play is meant for the host itself, set `host` to `localhost`.
    cases: [localhost-play]
  - what: A task for other hosts that may change the controller's files before a task of this host
    note: Commit those files, and use `skipTags`.
    cases: [controller-file]
  - what: "`add_host`, `fetch`, `reboot` and `synchronize`"
    note: Use `skipTags`.
    cases: [add-host, fetch, reboot]
  - what: A play's `strategy`, other than `linear`, `free` and `host_pinned`
    note: Remove it from the play.
  - what: "`vars_prompt`, or `pause` with a prompt"
    note: Set the variable in `vars`.
    cases: [vars-prompt, pause-prompt]
  - what: Facts or results of other hosts in `hostvars`
    note: Put the value into the inventory.
    cases: [hostvars-facts, hostvars-registered, hostvars-template, hostvars-overridden, hostvars-localhost]
  - what: The members of a group that `group_by` or the attribute `groups` adds to
    note: List the hosts in the inventory.
    cases: [group-by-members]
  - what: A `lookup` that depends on the controller, such as `env`, `pipe`, `lines` or a new `password`
    note: Override the variable in `vars`.
    cases: [lookup-env, lookup-pipe, lookup-lines, lookup-password]
  - what: A file outside the tree, or `SSH_CLIENT` in `ansible_env`
    note: Add the file to the tree, or use a variable.
    cases: [outside-source, outside-lookup]

irrelevant:
  - what: "`order`, and the option `forks`"
    note: The rollout orders the hosts. To finish one group's play before another's, give its [role](../guides/roles.md) `after`.
  - what: "`port`, `ignore_unreachable`, `become_exe`, passwords for logins, and the options of SSH"
    note: The agent is already on the host, and changes users by itself.
  - what: "`debugger`, `cache` plugins, and `callback` plugins that print or notify"
    note: They don't change a machine.
  - what: "`accelerate`, `accelerate_ipv6` and `accelerate_port`"
    note: Ansible has removed them.
  - what: >-
      `playbook_dir`, `role_path`, `inventory_dir`, `inventory_file`, `ansible_config_file`, `ansible_inventory_sources`,
      `ansible_search_path`, `ansible_playbook_python`, `ansible_version`, `ansible_forks`, `ansible_verbosity` and `template_host`
    note: They describe the controller, which is now the host.

same:
  - what: >-
      `hosts`, `name`, `pre_tasks`, `roles`, `tasks`, `post_tasks`, `collections`, `action`, `args`, `tags`, `when`, `environment`,
      `module_defaults`, `no_log`, `diff` and `timeout`
    cases: [role-dependencies, includes, tags, nested-templates, environment, end-host]
  - what: "`block`, `rescue`, `always`, `ignore_errors`, `failed_when`, `changed_when`, `register` and `check_mode`"
    cases: [blocks, command-result, check-mode]
  - what: "`handlers`, `notify`, `listen` and `force_handlers`"
    cases: [handlers, failed-task]
  - what: "`loop`, `loop_control`, `until`, `retries`, `delay`, `async` and `poll`"
    cases: [loops, async]
  - what: "`remote_user`, `become`, `become_user`, `become_method` and `become_flags`"
    cases: [user-root, user-inventory, user-keyword, user-become, user-with-become, login-environment]
  - what: "`gather_facts`, `gather_subset`, `gather_timeout`, `fact_path`, and the host's own facts"
    cases: [facts]
  - what: >-
      Every level of precedence: role defaults, the inventory, `group_vars`, `host_vars`, facts, `vars`, `vars_files`, role variables,
      `include_vars`, `set_fact`, parameters, and extra variables
    cases: [precedence-inventory, precedence-play, configuration, vault-variables]
  - what: >-
      `inventory_hostname`, `group_names`, `groups`, inventory variables in `hostvars`, `ansible_play_hosts`, `ansible_play_hosts_all`
      and `ansible_play_batch`
    cases: [inventory-other-hosts, inventory-other-name, play-hosts, serial-with-batch, group-by]
  - what: >-
      The other special variables, such as `ansible_connection`, `ansible_limit`, `ansible_check_mode`, `ansible_run_tags`, `omit`, and
      those of plays, roles and loops
    cases: [special-variables, connection-variables]
  - what: "`module`, `action`, `filter`, `test`, `vars` and `shell` plugins, and the project's own lookups and callbacks"
    cases: [plugin-modules, plugin-templating, plugin-callback, plugin-enabled-callback]
  - what: "`stat`, `find` and `slurp` on `localhost`, if they [read the tree](ansible.md#tasks-that-read-the-tree)"
    cases: [delegate-reads]
  - what: Vault files and inline values that the host was given
    cases: [vault-files, vault-inline, vault-environment, vault-rotation]
