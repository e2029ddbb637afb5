// Command run runs a program in a virtual machine with RDMA devices. See package vm for a
// description of the machine.
//
//	run [-hosts N] [-cpus N] [-memory MB] [-limit DURATION] [-counted] [-env NAME=VALUE] [-file FILE] [-out DIR] PROGRAM [ARGUMENT ...]
//	run -cflags
//
// It exits with the program's exit status, with 124 if the time limit expires, with 126 if the
// machine cannot be built on this host, and with 125 for other errors. A testdata directory in the
// working directory is copied into the guest, as go test -exec requires.
package main
