// Package released checks that what the latest release offers still exists, unless the changelog names it under
// "Incompatible changes". It needs no git history, because testdata describes the release:
//
//   - metrics.txt lists the metrics and their labels, and each other text file a program's commands and flags. At a
//     release, rewrite them with "go test -run Released -release" in the packages that make check names.
//   - api.zip.xz is the output of "apidiff -m -w", without the entries of internal packages, commands and examples,
//     stored without compression ("zip -0"), and then compressed with "xz -9".
package released
