// Package guard cleans up privileged resources, such as mounts and network namespaces, even if the
// process that created them is killed. A [Guard] is a child process that performs the cleanup when
// its standard input is closed. [RequireRoot] checks whether such resources can be created.
package guard
