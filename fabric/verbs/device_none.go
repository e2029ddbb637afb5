//go:build !verbs

package verbs

// Supported reports whether this binary was built with RDMA support.
const Supported = false

func openDevice(*Config) (device, string, error) { return nil, "", ErrUnsupported }
