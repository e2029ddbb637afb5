// Package minority tests invariant V3 of package endpoint. It gives a minority of a simulated group random faults,
// and checks that the others keep delivering messages.
package minority
