// Package slowdisk emulates realistic disks for unmodified programs. It needs Linux and root.
//
// There are two kinds of disk, and both keep their data in memory:
//
//   - A [Sync] disk is a tmpfs on which every fsync and fdatasync call takes a given time, however much was written.
//   - A [Block] disk is ext4 on an emulated device on which every write takes a given time. The cost of a sync therefore
//     depends on what the file system has to write, including its journal. The device can lose power.
//
// A [Set] holds the disks of one cluster:
//
//	disks, err := slowdisk.New(slowdisk.Model{Kind: slowdisk.Block, Delay: time.Millisecond})
//	...
//	defer disks.Close()
//	c, err := cluster.New(ctx, cluster.Config{Binary: etcd, Placement: disks.Place(network.Placement)})
//
// A Block device is a loop device whose backing file is served through FUSE. The server is a child process, because a
// process that waits for its own FUSE server cannot exit. The child runs the same executable, and this package takes
// it over before main starts.
package slowdisk
