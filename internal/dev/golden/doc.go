// Package golden compares test output with golden files in the repository. Run go test -update to
// rewrite the files.
package golden
