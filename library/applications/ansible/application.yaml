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
    source: templates/plugin.py.ftl

resources:
  - collection: plugin.ansible
    name: task
    each: "${ansible_tasks}"
    place: after-services
    attributes:
      module: "${item.module}"
      args: "${(item.args!{}) + (item.secrets!{})}"
      user: "${item.user!'root'}"
