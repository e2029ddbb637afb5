name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call: # A release runs these jobs first.

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  workflows:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache: false
      - run: go run github.com/rhysd/actionlint/cmd/actionlint@v1.7.12

  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache-dependency-path: "**/go.sum"
      - run: make check CROSS='darwin windows'

  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache-dependency-path: "**/go.sum"
      # Tests that create network namespaces or loop devices need root.
      - run: sudo -E env "PATH=$PATH" .ci/run test
        env:
          RAFTDV_HAS: root,network namespaces,the race detector
