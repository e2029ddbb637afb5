// Package version reports the module version that a binary was built from.
package version
