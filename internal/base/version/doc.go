// Package version reports the module versions that a binary was built from.
package version
