// Package syncs emulates a slow or stalled disk by delaying a process's fsync and fdatasync calls.
//
// The kernel asks the calling process before it executes each of them (seccomp_unotify(2), Linux
// 5.8). That works on any file system and without root.
package syncs
