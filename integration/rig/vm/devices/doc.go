// Package devices reports the limits of this machine's RDMA devices. It requires the build tag
// verbs, and loads libibverbs at run time.
package devices
