// Package example runs the key-value example and the table example as groups of processes on loopback,
// with their directories on emulated disks. Both serve the same HTTP requests.
package example
