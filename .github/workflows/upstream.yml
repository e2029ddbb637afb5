name: Upstream

on:
  schedule:
    - cron: "43 5 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  newest-etcd:
    name: newest patch release of etcd
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          check-latest: true
          cache-dependency-path: "**/go.sum"
      - run: .ci/update-etcd
      - run: make build
      - run: make test
      - run: make test PKG=./internal/transport TESTFLAGS=-race
      - run: make test PKG=./raftdv TESTFLAGS=-race
      - run: make test-e2e PKG=./integration/e2e/clients
      - run: make etcd-suites-smoke
      - name: Fail if go.mod is behind
        run: git diff --exit-code go.mod

  vulnerabilities:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          check-latest: true
          cache-dependency-path: "**/go.sum"
      - run: go install golang.org/x/vuln/cmd/govulncheck@latest
      # The scan uses the unpatched server, because advisories do not match a local copy of a module.
      - run: govulncheck ./...

  newest-go:
    name: newest patch release of Go
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          check-latest: true
          cache: false
      # An older go command downloads the release that the toolchain line names, with its advisories.
      - run: git ls-files '*go.mod' | xargs -n 1 go mod edit -toolchain="$(go env GOVERSION)"
      - name: Fail if a module is behind
        run: git diff --exit-code
