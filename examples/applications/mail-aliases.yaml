description: Forwards root's email; needs examples/plugins/alias on the machine
parameters:
  - {key: operator, value: ops@example.org, schema: {type: string}}
resources:
  - {collection: plugin.alias, name: root, attributes: {to: "${operator}"}}
