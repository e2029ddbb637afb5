// Package killtest checks what a one-sided fabric delivers when the writing process is killed or stopped.
package killtest
