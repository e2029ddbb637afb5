name: Bug report
description: Report incorrect behavior of etcd-dv, raftdv or the libraries.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: Do not report security vulnerabilities here. Follow SECURITY.md instead.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: Steps to reproduce
      description: Include the number of members and their flags. For a simulator failure, paste the replay command that it printed.
    validations:
      required: true
  - type: textarea
    id: version
    attributes:
      label: Version
      description: The output of `etcd-dv --version`, or the module version if you use the libraries.
      render: text
    validations:
      required: true
  - type: dropdown
    id: stock
    attributes:
      label: Does it also happen with --dv-mode=off?
      description: That flag makes etcd-dv use etcd's own peer transport.
      options: [I have not tried, "Yes", "No", I do not use etcd-dv]
  - type: textarea
    id: diagnostics
    attributes:
      label: Diagnostics
      description: The output of `raftdv status --details` and `raftdv doctor`, and relevant log lines. Remove anything confidential.
      render: text
