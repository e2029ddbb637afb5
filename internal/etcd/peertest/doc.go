// Package peertest provides the network for tests of etcd's peer transports: stock rafthttp, package transport,
// and package compat, which joins the two.
//
// Within [Virtual], the network is in memory and time is virtual. Otherwise the functions of this package use the
// kernel's sockets on loopback.
package peertest
