// Package measure provides the statistics, result formats and plots that all benchmarks share.
//
// Benchmarks report ratios and not absolute numbers, because performance varies between machines
// and over time. The two systems are measured alternately in one run, and each pair of consecutive
// measurements yields a ratio. The result is the median ratio with its confidence interval. The
// system that goes first changes with each pair, so that drift favors neither.
package measure
