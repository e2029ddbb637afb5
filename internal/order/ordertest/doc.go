// Package ordertest holds what the tests of the packages endpoint and ordered share.
package ordertest
