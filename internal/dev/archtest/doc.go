// Package archtest enforces the repository's conventions: the top-level layout, the import layers,
// package documentation, formatting and line widths, the way tests are skipped, the names of invariants,
// the use of standard terms, the wrapping of the documents, and the paths that they mention.
//
// Each rule is a function that returns the violations in a file tree. The tests run every rule on
// the repository, and on small trees that violate it.
package archtest
