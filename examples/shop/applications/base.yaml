format: 2
parameters: [{key: admins, value: []}]
users: [{name: "${item}", each: "${admins}", groups: [sudo]}]
packages: [{name: sudo}]
