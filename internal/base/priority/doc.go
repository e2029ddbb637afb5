// Package priority sets the priority of sockets (SO_PRIORITY), by which Linux's queueing disciplines
// choose a traffic class. See socket(7). It also keeps the queue of that class short; see [Backlog].
package priority
