// Package storm runs election experiments. A YAML specification states a claim, a matrix of
// transports, networks and faults, a range of seeds, and expectations for the results. Simulated
// results are determined entirely by the specification and its seeds. See docs/research/storm.md.
//
// parse.go parses and validates specifications, dimensions.go lists the parameters of a matrix,
// matrix.go expands a matrix into cells, and expect.go implements expectations.
package storm
