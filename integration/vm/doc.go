// Package vm runs a program in a virtual machine, for what the kernel of this one lacks: RDMA devices, taprio. The guest is
// Debian's stock kernel under QEMU, emulated, so that neither root nor KVM is needed. Its soft-RoCE devices speak real
// verbs, 10 to 25 times slower than the processor could: for tests of what happens, not of how fast.
//
// On a busy machine some links fail in the test that kills writers (TestKilledPeerCorruptsAndLeaksNothing in fabric/verbs). With Linux 6.12 in the place of
// this kernel none did in 75 kills, but a member takes up to 2.4 s there to lock its memory for a peer.
//
//	go run -C integration ./vm/run ibv_devinfo                  # a program of the guest
//	go run -C integration ./vm/run ./some.test -test.v          # a file
//	go test -exec "$PWD/.build/vm/run" -tags verbs PACKAGE   # what make test-rdma does
//
// # The guest
//
// Host I of N has the address 10.8.0.I on the device hostI, and the RDMA device rxeI on top of it. The cables of all hosts
// meet in a bridge. One process may use them all: what comes from a host's address leaves by its cable, also to the others. A
// TCP connection that is not bound to such an address stays on the loopback interface.
//
// The program starts as root in a folder with the files that it was given. What it leaves in /out comes back. Everything is
// in memory. There are busybox, ip, tc, rdma and ibv_devinfo: tc qdisc add dev host1 root netem loss 5% makes a link bad.
// A host's device has two queues, for taprio, and its cable ends in portI. Package netns works there, too.
//
// # What it is made of
//
// Packages come from the mirrors that apt knows, for any user of Debian 12. They are unpacked in the module's build folder and
// take 200 MB. Nothing is installed. guard.ErrUnavailable says that they cannot be had. A program that calls Run is also the
// guest's first process, so it calls Guest before anything else.
package vm
