// Package faulttable shows the records of faults, on the pages of storm and Jepsen and on a terminal.
package faulttable
