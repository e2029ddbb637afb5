// Package demo compares a leader failover of etcd-dv with one of stock etcd, and then shows ordered delivery,
// elections in at most three rounds, and the exposure of a Byzantine member. With [Config.Fabric], it instead
// shows ordered delivery and a failover on an emulated fabric, in a virtual machine.
//
// [Run] prints what it observes, and returns an error if a promise is broken. It always removes its
// processes and files before it returns.
package demo
