# This site names no organization, so it goes to the one that you work in.
site: examples
roles:
  examples:
    hosts: label.role:example
    applications: [basics, proxy, mail-aliases]
