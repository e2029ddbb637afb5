// Measure runs the benchmarks whose results are published, and rewrites the tables and plots of the documentation.
// Run it with "make measure", as root and on an idle machine with 12 GB of memory.
//
// A table replaces the text between the lines "<!-- measure:NAME -->" and "<!-- /measure -->" of a page. A result that
// misses its goal is published like any other. Nothing is published if a measurement has failed or was skipped.
//
// Results and logs are kept in .build/measure/COMMIT, where COMMIT is the last one that has changed more than pages,
// images, tests and this program. A step that has a result there is not repeated, unless its arguments or binaries have
// changed. "make measure COMMIT=..." measures nothing, and publishes the results of an earlier commit again.
//
// "make measure ONLY=features,library" renews only those groups of tables, which groups.go lists. The group
// simulated needs neither root nor an idle machine.
package main
