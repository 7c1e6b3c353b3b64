name: Feature request
description: Muster can't do something that you need.
labels: [enhancement]
body:
  - type: textarea
    id: goal
    attributes:
      label: What are you trying to do?
      description: Describe the job, and how you do it today.
    validations:
      required: true
  - type: textarea
    id: proposal
    attributes:
      label: How would you like it to work?
      description: An example command or a few lines of YAML are enough.
