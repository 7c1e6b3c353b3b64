name: Bug report
description: Muster doesn't do what you expected, or the documentation is wrong.
labels: [bug]
body:
  - type: textarea
    id: problem
    attributes:
      label: What happened?
      description: Include the exact error message, and say what you expected instead. Remove any secrets.
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: How can we reproduce it?
      description: List the commands and any YAML. If you can, reproduce the problem with `muster dev --simulate`.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Muster version
      description: Paste the output of `muster --version`.
    validations:
      required: true
  - type: textarea
    id: environment
    attributes:
      label: Environment
      description: Name the operating system. For a problem with a host, also paste the output of `muster-agent doctor`.
