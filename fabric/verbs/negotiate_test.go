package verbs

import (
	"errors"
	"strings"
	"syscall"
	"testing"

	"github.com/raftdv/dv/fabric/verbs/internal/ibv"
)

// The facts in this file were read in the drivers' sources, and none was observed on a card. Paths that begin with
// providers are in rdma-core 44 and 56. The others are in drivers/infiniband/hw of Linux 6.12, unless they name 6.1.

// A driver describes how a card answers a request for a queue pair.
type driver struct {
	// requests is the advertised max_qp_wr.
	requests int
	// grant returns the inline size for a send queue of the given depth, or the reason for a refusal.
	grant func(depth, inline int) (int, error)
}

// errNoErrno stands for a NULL result without an errno.
var errNoErrno = errors.New("no errno")

// refusesAbove returns the behavior of a driver that grants any inline size up to a limit.
func refusesAbove(limit int, refusal error) func(int, int) (int, error) {
	return func(_, inline int) (int, error) {
		if inline > limit {
			return 0, refusal
		}
		return inline, nil
	}
}

// reducesTo returns the behavior of a driver that silently reduces the inline size to a limit.
func reducesTo(limit int) func(int, int) (int, error) {
	return func(_, inline int) (int, error) { return min(inline, limit), nil }
}

// grantMlx5 follows mlx5_calc_sq_size in providers/mlx5/verbs.c. A request takes whole blocks of 64 bytes, of which 196
// bytes are headers and the rest is granted. The firmware sets the number of blocks, which is assumed to be 2^15.
func grantMlx5(depth, inline int) (int, error) {
	const block, blocks, headers = 64, 1 << 15, 196
	size := (headers + inline + block - 1) / block * block
	if depth*size > blocks*block {
		return 0, syscall.EINVAL
	}
	return size - headers, nil
}

// A countedPair counts the queue pairs that are open.
type countedPair struct {
	queuePair
	open *int
}

func (p countedPair) Close() { *p.open-- }

// negotiate asks d for a queue pair of the given depth, and also returns the number of attempts.
func (d driver) negotiate(t *testing.T, depth int) (inline, attempts int, err error) {
	t.Helper()
	open := 0
	create := func(cfg ibv.Config) (queuePair, int, error) {
		attempts++
		granted, err := d.grant(cfg.Sends, cfg.Inline)
		if err != nil {
			return nil, 0, err
		}
		open++
		return countedPair{open: &open}, granted, nil
	}

	port := ibv.Port{Device: "card0", MaxRequests: d.requests}
	pair, inline, err := negotiatePair(port, ibv.Config{Sends: depth, Receives: depth}, create)
	if err == nil {
		pair.Close()
	}
	if open != 0 {
		t.Errorf("%d queue pairs were left open", open)
	}
	return inline, attempts, err
}

func defaultDepth() int { return newMedium(nil, nil, &Config{}).depth }

func TestDefaultQueuePairFitsEachDriver(t *testing.T) {
	for _, c := range []struct {
		name     string
		driver   driver
		inline   int
		attempts int
	}{
		// mlx5/main.c, mlx5_ib_calc_max_qp_wr: the advertised depth is that for requests without inline data.
		{"mlx5", driver{8192, grantMlx5}, 256, 1},

		// providers/bnxt_re/verbs.c, bnxt_re_check_qp_limits: the limit is BNXT_RE_MAX_INLINE_SIZE, and the caller
		// drops the errno. bnxt_re/qplib_sp.c: with requests of variable size, the depth is BNXT_VAR_MAX_WQE - 1.
		{"bnxt_re", driver{4351, refusesAbove(96, errNoErrno)}, 96, 2},

		// providers/irdma/uverbs.c, irdma_ucreate_qp: the limit is IRDMA_MAX_INLINE_DATA_SIZE in irdma/user.h.
		// irdma/defs.h, IRDMA_MAX_QP_WRS: the depth is (32,768 - 258) / 8.
		{"irdma on an E810", driver{4063, refusesAbove(101, syscall.EINVAL)}, 96, 2},

		// providers/hns/hns_roce_u_verbs.c, set_ext_sge_param (56 only): the size is reduced to the card's limit.
		// hns/hns_roce_hw_v2.h of Linux 6.1 has that limit for both generations, and HNS_ROCE_V2_MAX_WQE_NUM.
		{"hns, version 2", driver{0x8000, reducesTo(0x20)}, 32, 1},
		{"hns, version 3", driver{0x8000, reducesTo(0x400)}, 256, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			inline, attempts, err := c.driver.negotiate(t, defaultDepth())
			if err != nil || inline != c.inline || attempts != c.attempts {
				t.Errorf("got %d inline bytes in %d attempts, want %d in %d: %v", inline, attempts, c.inline, c.attempts, err)
			}
		})
	}
}

func TestUnsuitableDriverIsRefusedWithTheReason(t *testing.T) {
	for want, d := range map[string]driver{
		// bnxt_re_check_qp_limits in rdma-core 44 reduces the depth instead of refusing it.
		"card0 holds 1000 requests in a queue": {1000, reducesTo(96)},
		"card0 grants 0 bytes of inline data":  {8192, reducesTo(0)},
		syscall.ENOMEM.Error():                 {8192, refusesAbove(0, syscall.ENOMEM)},
	} {
		if _, _, err := d.negotiate(t, defaultDepth()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got the error %v, want %q", err, want)
		}
	}
}
