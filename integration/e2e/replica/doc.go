// Package replica tests that package raftdv/replica is linearizable while its members are killed, lose power, are cut
// off and are replaced, with a state in memory and with one on disk. It also checks confined commands and backups. The
// members run in virtual time, on a network and on disks in memory.
package replica
