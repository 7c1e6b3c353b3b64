# An application in ComodIT's format.
format: 1
parameters: [{key: greeting, name: Greeting, value: Hello}]
files:
  - name: motd
    path: /etc/legacy/motd
    mode: "644"
    content: "${greeting}, ${_host.name}!"
