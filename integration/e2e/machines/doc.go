// Package machines tests etcd-dv with direct delivery on three virtual machines. Unlike the members
// of other tests, these share no kernel, clock, page cache or file system.
//
// The wall clocks of the guests are hours apart. While clients write through every member, the test
// steps the leader's clock, pauses the leader's guest, cuts its power, and cuts the power of all three.
// After each step, every member must hold all acknowledged writes, the hashes must agree, all links
// must use UDP, and no member may have accused another. Finally the test wipes all disks, to show that
// it would notice lost writes.
//
// A power cut discards the guest's page cache, but not the writes that have reached its disk. Package
// powerloss tests disks that lose such writes.
//
// The guests are those of package vm, so the test needs Debian 12 on x86-64, but not root:
//
//	make test-long PKG=./integration/e2e/machines
package machines
