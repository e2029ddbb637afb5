package clusterbench

import (
	"context"
	"fmt"
	"time"

	"github.com/raftdv/dv/internal/base/errlist"
)

const (
	// maxCostKeys keeps the database well within etcd's default quota.
	maxCostKeys = 2_000_000
	// maxCostValue does the same for the thousands of values that a turn writes.
	maxCostValue = 16 << 10
	// storeTimeout bounds the time to write CostVariant.Keys.
	storeTimeout = 10 * time.Minute

	// costPassword protects nothing, because the members also require a certificate of their own CA.
	costPassword = "bench"
	// tokenLifetime keeps a token valid while its cluster rests.
	tokenLifetime = "--auth-token-ttl=86400"
)

// A CostVariant changes the clusters and the loads of RunCost. The limits of the rows apply only to the
// variant of DefaultCost.
type CostVariant struct {
	// Members is the cluster size.
	Members int
	// Keys is the number of further keys that each cluster holds, with values of 256 bytes.
	Keys int
	// ValueSize, if not 0, is the size in bytes of the values that are written and read. It does not
	// apply to the rows of large values.
	ValueSize int
	// Tokens enables authentication. Every request then carries a simple token, which a login with a
	// password has returned.
	Tokens bool
}

func (v CostVariant) check(errs *errlist.List) {
	errs.AddIf(v.Members < 2, "a cluster of %d members has no follower: use 2 or more", v.Members)
	errs.AddIf(v.Keys < 0 || v.Keys > maxCostKeys, "cannot store %d keys: use 0 to %d", v.Keys, maxCostKeys)
	errs.AddIf(v.ValueSize != 0 && (v.ValueSize < putBytes || v.ValueSize > maxCostValue),
		"cannot write values of %d bytes: use %d to %d", v.ValueSize, putBytes, maxCostValue)
}

// caseName returns the name of a row, followed by everything in which v differs from the default.
func (v CostVariant) caseName(row CostRow) string {
	name := row.Name
	if v.Members != minMembers {
		name += fmt.Sprintf(", %d members", v.Members)
	}
	if v.Keys > 0 {
		name += fmt.Sprintf(", %d keys", v.Keys)
	}
	if v.ValueSize > 0 {
		name += fmt.Sprintf(", values of %d bytes", v.ValueSize)
	}
	if v.Tokens {
		name += ", tokens"
	}
	return name
}

func (v CostVariant) cluster() clusterSpec {
	spec := costCluster()
	spec.members = v.Members
	spec.valueSize = max(spec.valueSize, v.ValueSize)
	spec.prepare = v.prepare
	if v.Tokens {
		spec.args = append(spec.args, tokenLifetime)
	}
	return spec
}

func (v CostVariant) prepare(ctx context.Context, s *system) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()

	if v.Tokens {
		if err := s.site.EnableAuth(ctx, costPassword); err != nil {
			return fmt.Errorf("prepare the %s cluster: %w", s.name, err)
		}
	}
	if err := s.putObjects(ctx, objectKeys(storePrefix, v.Keys)); err != nil {
		return fmt.Errorf("fill the %s cluster: %w", s.name, err)
	}
	return fillForCost(ctx, s)
}

// adapt returns the load of a row in this variant.
func (v CostVariant) adapt(l costLoad) costLoad {
	if v.ValueSize > 0 {
		l.valueSize = v.ValueSize
	}
	if l.updates {
		l.watchers = v.Members
	}
	return l
}
