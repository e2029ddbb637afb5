// Package space measures the free space of an etcd member's directories, without depending on a disk that hangs.
package space
