// Package storm reads scenario files, and runs them as election experiments in the simulator and on real
// processes. A scenario has a timeline of faults, a matrix of values, a range of seeds, and optionally
// expectations for the results. Simulated results are determined entirely by the scenario. See
// docs/research/scenarios.md for the format, and docs/research/storm.md for usage.
//
// The package uses these terms:
//
//   - A dimension is a parameter, such as the transport or the round-trip time. A variable is a dimension
//     that the scenario declares for its own timeline. A dimension with several values is swept.
//   - A cell is one combination of values, with one value for each dimension.
//   - A trial runs one cell with one seed. It starts a cluster, plays the timeline and takes measurements.
//   - A side is either the simulator or real processes. A trial has the same number on both.
//   - A run stores the results of a scenario's trials in a directory.
//
// The statistics of a report never combine cells or sides.
package storm
