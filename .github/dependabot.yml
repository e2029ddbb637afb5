version: 2
updates:
  - package-ecosystem: gomod
    directories: [/, /integration]
    schedule: {interval: weekly}
    ignore:
      # A new etcd version needs a review of the server patch, and decides the versions of raft, of bbolt
      # and of everything in /integration/stock. See CONTRIBUTING.md.
      - dependency-name: go.etcd.io/*
    groups:
      libraries:
        patterns: ["*"]

  - package-ecosystem: gomod
    directories: [/internal/dev/tools, "/internal/dev/tools/*"]
    schedule: {interval: monthly}
    groups:
      tools:
        patterns: ["*"]

  - package-ecosystem: github-actions
    directory: /
    schedule: {interval: monthly}
    groups:
      actions:
        patterns: ["*"]
