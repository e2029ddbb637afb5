// Package netns creates virtual networks for clusters of real processes. Each member runs in its
// own network namespace, with an MTU of 1500 bytes.
//
// A [Network] connects the namespaces through a bridge. It can cut each direction of each link
// separately, and counts the traffic that members send. An [Emulated] network forwards packets in
// user space and applies the delay, loss and other impairments of each link's [Shape], with an
// accuracy of a few tenths of a millisecond.
//
// The package requires root and the unshare, nsenter and ip commands. If anything is missing, it
// returns an error that wraps guard.ErrUnavailable. It never modifies the caller's namespace, and
// all namespaces disappear when the calling process exits for any reason.
//
// A Network is not safe for concurrent use.
package netns
