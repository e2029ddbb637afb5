// Package vm runs a program in a virtual machine, to test features that the host kernel may lack,
// such as RDMA devices and taprio. The guest runs Debian's stock kernel under QEMU in emulation
// mode, so neither root nor KVM is required. Its soft-RoCE devices implement real verbs. Emulation
// is 10 to 25 times slower than the host, so the machine is suitable for functional tests but not
// for benchmarks.
//
// On a busy host, some links fail in TestKilledPeerCorruptsAndLeaksNothing in fabric/verbs. With
// Linux 6.12 as the guest kernel, none failed in 75 kills, but a member then needs up to 2.4 s to
// lock its memory for a peer.
//
//	go run -C integration ./rig/vm/run ibv_devinfo               # a command in the guest
//	go run -C integration ./rig/vm/run ./some.test -test.v       # a local binary
//	go test -exec "$PWD/.build/vm/run" -tags verbs PACKAGE   # as in make test-rdma
//
// # The guest
//
// The guest simulates N hosts. Host I has the address 10.8.0.I on the network device hostI, and the
// RDMA device rxeI on top of it. All hosts are connected by a bridge, and one process may use all
// of them. Traffic from a host's address always leaves through that host's device, even if it is
// addressed to another host. A TCP connection that is not bound to such an address stays on the
// loopback interface.
//
// The program runs as root, in a directory that contains the files in Config.Files. Files that it
// writes to /out are copied back. The whole file system is in memory. The guest provides busybox,
// ip, tc, rdma, ibv_devinfo and ptp4l. For example, "tc qdisc add dev host1 root netem loss 5%" makes
// a link lossy. Each host's device has two queues for taprio, and the other end of its veth pair is
// portI. Package netns works in the guest too.
//
// # Separate machines
//
// Simulated hosts share a kernel and its clocks. For machines that share nothing, call [Run] once for
// each, with a [Server] in its Config. The guests are connected by a [Switch], and each has a disk
// that outlasts it.
//
// # Packages
//
// The machine is built from Debian 12 packages, which are downloaded from apt's configured mirrors
// without root. They are unpacked into ~/.cache/raftdv (see [os.UserCacheDir]), take 240 MB, and are
// never installed. If they cannot be downloaded, Run returns guard.ErrUnavailable.
//
// A binary that calls [Run] also serves as the guest's init process, so it must call [Guest] before
// anything else.
package vm
