package health

import (
	"context"
	"slices"
	"time"
)

// alarmInterval is how often etcd's alarms are read.
const alarmInterval = time.Second

// Alarms implements transport.HealthProgram.
func (s *Supervisor) Alarms() []string { return *s.alarms.Load() }

// watchAlarms keeps a copy of etcd's alarms, because their lock can be held while the disk hangs.
func (s *Supervisor) watchAlarms(ctx context.Context) {
	tick := time.Tick(alarmInterval)
	for {
		var kinds []string
		for _, alarm := range s.cfg.Server.Alarms() {
			kinds = append(kinds, alarm.GetAlarm().String())
		}
		slices.Sort(kinds)
		s.alarms.Store(new(slices.Compact(kinds)))

		select {
		case <-tick:
		case <-ctx.Done():
			return
		}
	}
}
