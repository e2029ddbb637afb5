package clusterbench

import (
	"errors"
	"time"

	"github.com/raftdv/dv/integration/rig/fault"
)

// limitPeriod is the period of the CPU quota, which is also the default of Kubernetes.
const limitPeriod = 100 * time.Millisecond

// limits holds a cgroup for each member, or none if CPU time is not limited.
type limits []*fault.CPUGroup

// newLimits creates one cgroup per member, each limited to the given percentage of one CPU. If
// percent is 0, it creates none.
func newLimits(percent, members int) (l limits, err error) {
	if percent == 0 {
		return nil, nil
	}

	for range members {
		group, err := fault.NewCPUGroup()
		if err != nil {
			return nil, errors.Join(err, l.close())
		}
		l = append(l, group)
		if err := group.Limit(percent, limitPeriod); err != nil {
			return nil, errors.Join(ErrUnavailable, err, l.close())
		}
	}
	return l, nil
}

// apply moves a process into cgroup i.
func (l limits) apply(i, pid int) error {
	if len(l) == 0 {
		return nil
	}
	return l[i].Add(pid)
}

// lift removes the CPU limits but keeps the cgroups.
func (l limits) lift() (err error) {
	for _, group := range l {
		err = errors.Join(err, group.Lift())
	}
	return err
}

// close removes the cgroups. Their processes must have exited.
func (l limits) close() (err error) {
	for _, group := range l {
		err = errors.Join(err, group.Close())
	}
	return err
}
