name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  release:
    needs: ci
    permissions:
      contents: write # to create the release
      id-token: write # to sign the attestation
      attestations: write # to store it
    runs-on: ubuntu-24.04
    # The RDMA variant is linked with this system's C library. buildah needs the privileges.
    container:
      image: golang:1.27-bookworm
      options: --privileged
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the version is derived from the tags
      - name: Install packages
        run: |
          git config --global --add safe.directory "$PWD"
          apt-get update -q
          apt-get install -qy --no-install-recommends buildah crossbuild-essential-arm64 gh libibverbs-dev
      - run: make dist-images ARCHS='amd64 arm64'
      - name: Attest the archives and images
        uses: actions/attest-build-provenance@v4
        with:
          subject-checksums: .build/dist/SHA256SUMS
      - name: Create a draft release
        working-directory: .build/dist
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." ./*gz SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
