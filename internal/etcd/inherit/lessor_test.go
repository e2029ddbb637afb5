package inherit

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"go.etcd.io/etcd/server/v3/lease"

	"github.com/raftdv/dv/internal/dev/metricdoc"
)

const shortPause = 400 * time.Millisecond

func TestLeaseGainsOnlyTheLengthOfEachShortPause(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.m1.pause(shortPause, c.m2)
		c.m2.lead(c.m1.last)
		c.m1.stepDown()
		c.expectExpiry(c.m2, c.original.Add(shortPause+margin))

		c.m2.pause(shortPause, c.m3)
		c.m3.lead(c.m2.last)
		c.m2.stepDown()
		c.expectExpiry(c.m3, c.original.Add(2*(shortPause+margin)))
	})
}

func TestOwnTransferKeepsTheRemainingTime(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.m1.handOver(c.m2)
		c.m2.lead(c.m1.last)
		c.m1.stepDown()
		c.expectExpiry(c.m2, c.original.Add(margin))
	})
}

// The renewals that reach the previous leader wait for as long as it knows no leader.
func TestLeaseGainsTheTimeUntilThePreviousLeaderFollows(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		const slowSync = 800 * time.Millisecond
		c.m1.handOver(c.m2)
		c.m2.lead(c.m1.last)
		c.m1.leaderless.Store(true)
		c.m1.stepDown()

		time.Sleep(slowSync)
		c.m1.leaderless.Store(false)
		c.m1.stepDown()
		c.expectExpiry(c.m2, c.original.Add(slowSync+margin))
	})
}

func TestInheritedLeaseLastsUntilSlowFollowersKnowTheLeader(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.m1.etcd.expireIn(time.Millisecond)
		c.m1.pause(shortPause, c.m2)
		c.m2.lead(c.m1.last)
		c.m1.stepDown()
		c.expectExpiry(c.m2, time.Now().Add(electionTimeout))
	})
}

func TestSlowElectionAmongDistantMembersKeepsTheRemainingTime(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		const election = 1500 * time.Millisecond
		c.delay = 300 * time.Millisecond
		c.m1.pause(shortPause, c.m2)
		time.Sleep(election)
		c.m2.lead(c.m1.last)
		c.m1.stepDown()

		// The response's delay counts both as time in transit and as a part of the interruption.
		c.expectExpiry(c.m2, c.original.Add(election+2*c.delay+margin))
	})
}

func TestTTLsRestartWhereStockEtcdRestartsThem(t *testing.T) {
	for name, cause := range map[string]func(*testCluster){
		"long pause":  func(c *testCluster) { c.m1.pause(electionTimeout+time.Millisecond, c.m2) },
		"move-leader": func(c *testCluster) { c.m1.transfer(c.m2) },
		"resignation": func(c *testCluster) { c.m2.campaignAgainst(c.m1) },
		"long deafness": func(c *testCluster) {
			c.m2.interruptedAt = time.Now().Add(-electionTimeout + shortPause/2)
			c.m1.silentUntil = time.Now().Add(shortPause)
			c.m2.campaignAgainst(c.m1)
		},
		"crash": func(c *testCluster) {
			c.m1.crashed = true
			c.m1.pause(0, c.m2)
		},
		"stock voter": func(c *testCluster) {
			c.mixed = true
			c.m1.pause(shortPause, c.m2)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(c *testCluster) {
				cause(c)
				c.m2.lead(c.m1.last)
				restarted := c.m2.etcd.expiresAt()
				c.m1.stepDown()
				c.expectExpiry(c.m2, restarted)
			})
		})
	}
}

// Invariant L2: in each case, a client may have been promised more than the previous leader knows.
func TestNothingIsInheritedThatThePreviousLeaderMayNotKnow(t *testing.T) {
	for name, lead := range map[string]func(*testCluster){
		"leader in between": func(c *testCluster) {
			c.m2.lead(Position{Term: c.m1.last.Term + 1, Index: c.m1.last.Index})
		},
		"entries that it has not tracked": func(c *testCluster) {
			c.m2.lead(Position{Term: c.m1.last.Term, Index: c.m1.last.Index + 1})
		},
		"grant that it has not applied": func(c *testCluster) {
			c.m1.pendingGrants = []lease.LeaseID{leaseID}
			c.m2.lead(c.m1.last)
		},
		"grant at the successor": func(c *testCluster) {
			c.m2.lead(c.m1.last)
			c.m2.etcd.revoked = true
			c.m2.Grant(leaseID, int64(ttl.Seconds()))
		},
		"renewal at the successor": func(c *testCluster) {
			c.m2.lead(c.m1.last)
			c.m2.Renew(leaseID)
		},
		"second promotion": func(c *testCluster) {
			c.m2.lead(c.m1.last)
			c.m2.Promote(electionTimeout)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(c *testCluster) {
				c.m1.pause(shortPause, c.m2)
				lead(c)
				promised := c.m2.etcd.expiresAt()
				c.m1.stepDown()
				c.expectExpiry(c.m2, promised)
			})
		})
	}
}

func TestSecondElectionBeforeTheAnswerKeepsARenewal(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.m1.pause(2*shortPause, c.m2)
		c.m2.lead(c.m1.last)
		c.m2.Renew(leaseID)
		promised := c.m2.etcd.expiresAt()

		c.m2.pause(shortPause, c.m3)
		c.m3.lead(c.m2.last)
		c.m2.stepDown()
		c.m1.stepDown()
		c.expectExpiry(c.m3, promised.Add(shortPause+margin))
	})
}

func TestReportWaitsForTheInheritedTime(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.m1.pause(shortPause, c.m2)
		c.m2.lead(c.m1.last)
		go c.m1.stepDown()

		valid := c.m2.BeginReport(c.Context(), leaseID)
		c.expectExpiry(c.m2, c.original.Add(shortPause+margin))
		if !valid() {
			c.Error("the report is invalid, although the leader has not changed")
		}
	})
}

func TestReportedTimeIsNotShortenedByALateAnswer(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.m1.pause(shortPause, c.m2)
		c.m2.lead(c.m1.last)

		began := time.Now()
		c.m2.BeginReport(c.Context(), leaseID)
		if waited := time.Since(began); waited != electionTimeout {
			c.Errorf("the report waited for %v, want %v", waited, electionTimeout)
		}

		reported := c.m2.etcd.expiresAt()
		c.m1.stepDown()
		c.expectExpiry(c.m2, reported)
	})
}

func TestAbandonedReportDoesNotProlongTheLease(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.m1.pause(shortPause, c.m2)
		c.m2.lead(c.m1.last)

		ctx, cancel := context.WithTimeout(c.Context(), shortPause/2)
		defer cancel()
		if valid := c.m2.BeginReport(ctx, leaseID); valid() {
			c.Error("the report is valid, although the lease is about to be shortened")
		}

		c.m1.stepDown()
		c.expectExpiry(c.m2, c.original.Add(shortPause+margin))
	})
}

func TestReportDuringAPromotionIsInvalid(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		valid := c.m2.BeginReport(c.Context(), leaseID)
		c.m1.pause(shortPause, c.m2)
		c.m2.lead(c.m1.last)
		if valid() {
			c.Error("the report is valid, although it may hold a restarted TTL that is about to be shortened")
		}
	})
}

func TestExpiryThatEtcdHasDelayedIsKept(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.m1.etcd.expireIn(ttl + time.Minute)
		delayed := c.m1.etcd.expiresAt()

		c.m1.pause(shortPause, c.m2)
		c.m2.lead(c.m1.last)
		c.m1.stepDown()
		c.expectExpiry(c.m2, delayed)
	})
}

func TestRenewalAfterTheDemotionIsNotAcknowledged(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.m1.etcd.beforeRenewal = c.m1.stepDown
		if _, err := c.m1.Renew(leaseID); !errors.Is(err, lease.ErrNotPrimary) {
			c.Errorf("Renew() = %v, want %v", err, lease.ErrNotPrimary)
		}
	})
}

func TestFollowerIsNeitherPromotedNorDemoted(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.m2.Promote(electionTimeout)
		c.expectExpiry(c.m2, time.Time{})

		c.m2.Demote()
		if c.m2.etcd.demotes != 0 {
			c.Error("etcd's lessor has visited all leases of a follower")
		}
	})
}

func TestOnlyAMemberGetsTheExpiriesAndOnlyForAWhile(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.m1.stepDown()
		valid := query{previous: c.m1.last, interrupted: true}.values().Encode()
		expectStatus := func(sender, query string, want int) {
			c.Helper()
			r := httptest.NewRequest(http.MethodGet, expiriesPath+"?"+query, nil)
			r.RemoteAddr = sender
			w := httptest.NewRecorder()
			c.m1.Handler(nil).ServeHTTP(w, r)
			if w.Code != want {
				c.Errorf("sender %s got status %d for %q, want %d", sender, w.Code, query, want)
			}
		}

		expectStatus("2", valid, http.StatusOK)
		expectStatus("2", "term=x", http.StatusBadRequest)
		expectStatus("4", valid, http.StatusForbidden)
		expectStatus("127.0.0.1:2", valid, http.StatusForbidden)

		time.Sleep(keepTimeouts*electionTimeout + 1)
		expectStatus("2", valid, http.StatusGone)
	})
}

func FuzzExpiriesSurviveEncoding(f *testing.F) {
	now := time.Unix(0, 0)
	f.Add(encodeExpiries([]expiry{{id: -1, at: now.Add(-time.Second)}, {id: 1, at: now.Add(ttl)}}, now))
	f.Add([]byte{1})

	f.Fuzz(func(t *testing.T, encoded []byte) {
		want, err := decodeExpiries(encoded, now)
		if err != nil {
			return
		}

		var expiries []expiry
		for id, at := range want {
			expiries = append(expiries, expiry{id: id, at: at})
		}
		got, err := decodeExpiries(encodeExpiries(expiries, now), now)
		if err != nil || !maps.EqualFunc(got, want, time.Time.Equal) {
			t.Errorf("got %v and the error %v, want %v", got, err, want)
		}
	})
}

func TestMetricsReferenceIsUpToDate(t *testing.T) {
	metricdoc.Compare(t, "../../../docs/operators/metrics.md", metricdoc.Section{
		Title:     "etcd-dv with lease inheritance",
		Collector: promotions,
	})
}
