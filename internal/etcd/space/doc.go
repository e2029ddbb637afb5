// Package space measures the free space of an etcd member's directories, without depending on a disk that hangs. It
// also tells other programs on the host whether they use the same file system.
package space
