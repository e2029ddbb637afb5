// Package doctor checks which fabrics a machine supports, and suggests fixes for missing
// prerequisites.
//
// Each probe checks one prerequisite and reports yes, no or unknown. A result other than yes comes
// with a remedy. Each fabric has required probes, which must pass for it to work, and recommended
// probes, which only affect its performance. Probes inspect only the local machine: they use no
// network other than loopback, change nothing, and need no privileges. Those of a time-triggered
// network read the output of tc and ip, and appear only on a machine that has a schedule.
//
// [MeasureDisk] is separate from the probes. It writes temporary files to measure what a disk gains
// from filling the WAL with zeros.
package doctor
