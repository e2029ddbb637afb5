// Package timeline defines the faults of a scenario, and decides when and where they strike. It has no
// goroutines, clocks or I/O, so that the simulator and the drivers of real processes run the same code.
//
// A [Timeline] is a list of steps. Each [Step] names a [Fault], a [Target] and the times at which the
// fault begins and ends. A [Player] turns the steps into actions on particular members and links.
// Package simulate performs these actions in the simulator, and package nemesis on real processes.
// Both keep a [Record] of each injection, by means of a [Recorder].
// An [OutageMeter] measures how long the cluster accepts no writes, and a [LatencyMeter] how long writes
// take. A [Topology] places the members in sites, whose [Distances] are no faults.
//
// Members are numbered from 0, and times count from the start of the timeline. Package storm reads
// timelines from scenario files, which docs/research/scenarios.md describes.
package timeline
