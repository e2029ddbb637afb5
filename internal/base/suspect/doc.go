// Package suspect is the core of the failure detector. It computes how long a member may be silent
// before it is suspected, and adapts that threshold to the delays it has observed. Package viewchange
// uses it for group membership and package election for leader elections. The package reads no
// clock: the caller passes the time with every input.
package suspect
