groups:
  - operators
users:
  - name: deploy
    groups: [operators]
files:
  - path: /etc/motd
    content: ${banner}
