# The release archives. Run "make dist", which first generates the patched etcd
# server and the third-party licenses that this file refers to.
version: 2
project_name: raftdv
dist: .build/dist

# "make dist" always builds a snapshot, because publishing is a separate step.
# It passes the version itself, because goreleaser finds none in a clone without a remote.
snapshot:
  version_template: "{{ .Env.VERSION }}"

builds:
  - id: etcd-dv
    main: ./cmd/etcd-dv
    binary: etcd-dv
    flags: [-trimpath, -buildvcs=true, -modfile=.build/go.mod]
    <<: &static
      env: [CGO_ENABLED=0]
      targets: [linux_amd64_v1, linux_arm64_v8.0]
      ldflags: [-w] # keep the symbol table for profilers
  - id: raftdv
    main: ./cmd/raftdv
    binary: raftdv
    flags: [-trimpath, -buildvcs=true]
    <<: *static

archives:
  - name_template: "{{ .ProjectName }}-{{ .Version }}-{{ .Os }}-{{ .Arch }}"
    wrap_in_directory: true
    builds_info: &owner {owner: root, group: root}
    files:
      - {src: LICENSE, info: *owner}
      - {src: README.md, info: *owner}
      - {src: CHANGELOG.md, info: *owner}
      - {src: docs/examples/systemd, dst: systemd, info: *owner}
      - {src: "{{ .Env.THIRD_PARTY }}", dst: THIRD-PARTY, info: *owner}

checksum:
  name_template: SHA256SUMS

changelog:
  disable: true
