// Package netstatus reports the fabrics and links of a mesh in a member's status and metrics.
package netstatus
