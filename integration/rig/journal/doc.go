// Package journal makes long runs resumable by appending each result to a file as soon as it is known.
//
// A journal has one record per line, usually a JSON object. The first line may be a header that identifies the run, so
// that the results of a different run are not resumed by mistake. A last line without a newline was left by a process
// that was killed while writing, and is discarded. Several processes may append to the same file.
package journal
