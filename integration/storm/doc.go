// Package storm runs election experiments. A YAML specification states a hypothesis, a matrix of
// parameter values, a range of seeds, and expectations for the results. Simulated results are
// determined entirely by the specification and its seeds. See docs/research/storm.md.
//
// The package uses these terms:
//
//   - A dimension is a parameter, such as the transport, the cluster size or the fault to inject.
//   - A cell is one combination of values, with one value for each dimension.
//   - A trial runs one cell with one seed. It starts a cluster, injects the fault and takes
//     measurements.
//   - A run executes all trials of a specification and stores their results in a directory.
//
// parse.go parses and validates specifications, dimensions.go lists the parameters of a matrix,
// matrix.go expands a matrix into cells, and expect.go implements expectations.
package storm
