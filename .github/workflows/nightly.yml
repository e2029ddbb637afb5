name: Nightly

on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    # The tests need root for network namespaces, and some download Debian packages.
    container:
      image: golang:1.27-bookworm
      options: --privileged --init --shm-size=10g
    timeout-minutes: 350
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: long tests
            packages: prometheus chromium haproxy nginx-light age fuse3 rclone
            run: make test-long
          - name: long tests with the race detector
            run: make test-long PKG=./internal/transport TESTFLAGS=-race && make test-long PKG=./integration/bench/clusterbench TESTFLAGS=-race
          - name: laboratory with the race detector
            run: |
              make test test-e2e TESTFLAGS=-race PKG=./integration/bench/...
              make test-e2e TESTFLAGS=-race PKG=./integration/demo
              make test test-e2e TESTFLAGS=-race PKG=./integration/e2e/...
              make test test-e2e TESTFLAGS=-race PKG=./integration/jepsen/...
              make test-e2e TESTFLAGS=-race PKG=./integration/release/packaging
          - name: property tests with random seeds
            run: RAPID_SEED=0 make test
          - name: view exploration
            run: make test-long PKG=./internal/order/viewchange TESTFLAGS='-deep -states=1500000 -worlds=2000 -timeout=5h'
          - name: ordered delivery
            run: make test-long PKG=./internal/order/endpoint RUN=MoreSeeds TESTFLAGS='-storms=180 -timeout=5h'
          - name: ordered groups
            run: make test-long PKG=./ordered RUN=MoreSeeds TESTFLAGS='-seeds=1000 -timeout=5h'
          - name: elections
            run: make test-long PKG=./internal/core/election RUN=TestBatchOfElections TESTFLAGS='-elections=6000 -timeout=5h'
          - name: invariants
            run: make test-long PKG=./integration/simulate RUN=Invariants TESTFLAGS='-seeds=20 -timeout=5h'
          - name: simulator
            run: make lab && bin/raftdv-lab sim --seeds=1000 && bin/raftdv-lab sim --seeds=200 --members=5,7
          - name: attacks
            run: make lab && bin/raftdv-lab attack --members=3 && bin/raftdv-lab attack --members=3 --strict --stock=
          - name: jepsen
            run: make lab && bin/raftdv-lab jepsen --transport=dv,stock --nemesis=all --time-limit=300 --test-count=3 --members=3,5
          - name: availability
            run: make lab && bin/raftdv-lab jepsen --assert --nemesis=all --time-limit=600
          - name: conditions and events
            # With cgroup v2, only a group without processes can have children that limit CPU time.
            run: |
              mkdir /sys/fs/cgroup/job
              for pid in $(cat /sys/fs/cgroup/cgroup.procs); do echo "$pid" >/sys/fs/cgroup/job/cgroup.procs || true; done
              make lab && bin/raftdv-lab jepsen pairs
          - name: fuzzing
            run: .ci/fuzz
          - name: etcd smoke tests
            run: make etcd-suites-smoke
          - name: etcd robustness
            run: make robustness
          - name: etcd robustness with pinned faults
            run: make robustness RUNS=100 SUITES=--pinned
          - name: etcd test suites
            run: go run -C integration ./e2e/suites
          - name: RDMA
            run: RAFTDV_HAS=all make test-rdma
          - name: packages
            packages: buildah debootstrap systemd crossbuild-essential-arm64 libibverbs-dev qemu-user-static
            run: RAFTDV_HAS=all make package-test
          - name: Kubernetes
            packages: haproxy
            kubernetes: v1.34.1
            run: RAFTDV_HAS=all make test-kubernetes
          - name: deployments
            packages: mmdebstrap openssh-client
            kubernetes: v1.34.1
            run: RAFTDV_HAS=all make test-deploy
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the upgrade test builds the release
      - name: Install packages
        run: |
          git config --global --add safe.directory "$PWD"
          apt-get update -q
          apt-get install -qy --no-install-recommends iproute2 nftables e2fsprogs ${{ matrix.packages }}
      - if: matrix.kubernetes
        name: Install Kubernetes
        run: |
          for name in kubeadm kubectl kubelet kube-apiserver kube-controller-manager kube-scheduler; do
            curl -fsSL -o "/usr/local/bin/$name" "https://dl.k8s.io/release/${{ matrix.kubernetes }}/bin/linux/amd64/$name"
            chmod +x "/usr/local/bin/$name"
          done
      - name: Run
        run: ${{ matrix.run }}
