// Package sweep sizes the tests that repeat a scenario for many seeds or variants.
//
// "make test" and "make test-e2e" run a sample of each sweep. "make test-long" sets the build tag long, and
// runs all tests of the packages that use this one at their full size.
package sweep
