// Package dataflow finds the coordination that a distributed dataflow needs. It is experimental.
//
// [Parse] reads a description of components and the streams between them. [Analyze] derives what
// can differ between runs or replicas if messages arrive in any order, and recommends seals or
// total order to prevent it.
//
// The method is from Alvaro, Conway, Hellerstein and Maier, "Blazes: Coordination Analysis for
// Distributed Programs", ICDE 2014. See docs/research/coordination.md for the file format, the
// rules, and the differences from the paper.
package dataflow
