// Package fault injects storage and CPU faults into the members of a test cluster. Package cluster kills and pauses
// their processes, and package netns breaks their links. Package nemesis builds on these three.
//
//   - A [SyncGate] delays or blocks a process's fsync calls. It works on any file system and without root.
//   - A [FreezableDisk] blocks all writes inside the kernel, and needs root. Use it where the sidecar must detect the
//     stall: a call that a SyncGate blocks has not reached the tracepoints that the sidecar watches.
//   - A [MemoryDisk] runs out of space.
//   - A [Backup] rolls a member's data directory back to an earlier state.
//   - [FlipBit] and [DamageRecord] change a member's database file.
//   - [RunUntilFileOperation] kills a command in the middle of its changes to files.
//   - A [CPUGroup] limits a member's CPU time, and needs root.
//
// Package slowdisk emulates the speed of healthy disks, and power cuts.
package fault
