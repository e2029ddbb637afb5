// Package replica tests that package raftdv/replica is linearizable while its members are killed, lose power, are cut
// off and are replaced. The members run in virtual time, on a network and on disks in memory.
package replica
