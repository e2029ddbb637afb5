package simulate

import "time"

// pipelineKinds are the faults that only Config.Pipeline schedules.
var pipelineKinds = []kind{{name: "storage-slow-all", members: 1, start: storageSlowAll}}

// slowDisksFor is the duration of each period in which all disks are slow.
const slowDisksFor = 4 * time.Second

// slowDisks returns the additional faults of a run with the write pipeline. The pipeline has queued
// entries mostly while disks are slow, so each of four other faults is placed in a period in which
// all disks are. The faults are numbered after the disk rollbacks.
func (c *cluster) slowDisks(end time.Duration) (faults []Fault) {
	span := end - faultFree - slowDisksFor
	if !c.cfg.Pipeline || span <= 0 {
		return nil
	}

	rng := stream(c.cfg.Seed, streamSlowDisks)
	for i, name := range []string{"power-loss", "crash-leader", "membership", "storage-stall"} {
		slow := Fault{
			Number: maxScheduledFaults + maxFailovers + maxRollbacks + 2*i,
			Kind:   "storage-slow-all",
			At:     faultFree + rand64(rng, span),
			For:    slowDisksFor,
		}
		during := Fault{
			Number: slow.Number + 1,
			Kind:   name,
			At:     slow.At + slowDisksFor/4 + rand64(rng, slowDisksFor/4),
			For:    1 + rand64(rng, slowDisksFor/2),
		}
		faults = append(faults, slow, during)
	}
	return faults
}

// storageSlowAll makes the syncs of each member take 10 to 60 times longer.
func storageSlowAll(s *injection) func() {
	members := s.c.members
	factors := make([]int, len(members))
	for i, m := range members {
		factors[i] = 10 + s.rng.IntN(50)
		m.disk.factor += factors[i]
	}
	s.c.trace("the disks are %v times slower", factors)

	return func() {
		for i, m := range members {
			m.disk.factor -= factors[i]
		}
	}
}
