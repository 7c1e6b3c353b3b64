optIn: true # TestAdaptingApplicationsOnAGuest always runs a module
standIns: [el]
packages: [ansible-core]
settings:
  ansible_interval: 5
  ansible_tasks: [{name: motd, module: lineinfile, args: {path: /etc/note, create: true}, secrets: {line: planted}}]
answers: grep -x planted /etc/note && ! journalctl | grep planted
steps:
  - drift: echo other >/etc/note
  - set: {ansible_tasks: [{name: page, module: template}]}
    fails: use Muster's collection files
  - set: {ansible_tasks: [{name: run, module: command, args: {argv: [touch, /tmp/ran]}}]}
    fails: has no check mode
  - set: {ansible_tasks: [{name: own directory, module: ansible.builtin.file, user: daemon, args: {path: /tmp/own, state: directory}}]}
    check: test $(stat -c %U /tmp/own) = daemon -a ! -e /tmp/ran
uninstalled: test ! -e /etc/muster-agent/collections/ansible -a -d /tmp/own -a -e /etc/note
