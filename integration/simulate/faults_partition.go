package simulate

import "time"

// This file implements network partitions. docs/research/simulator.md cites the sources of the
// partial partitions.

// cuts is the set of links that one fault currently cuts.
type cuts struct {
	c  *cluster
	on [][2]*member
}

// set restores the links that k has cut and cuts the given links instead.
func (k *cuts) set(links [][2]*member) {
	for _, l := range k.on {
		k.c.net.Restore(l[0].id, l[1].id)
		k.c.cut[l]--
	}

	k.on = links
	for _, l := range links {
		k.c.net.Cut(l[0].id, l[1].id)
		k.c.cut[l]++
	}
}

// between returns both directions of the link between each pair of members for which keep returns
// false.
func between(ms []*member, keep func(a, b int) bool) (links [][2]*member) {
	for i := range ms {
		for j := range i {
			if !keep(j, i) {
				links = append(links, [2]*member{ms[i], ms[j]}, [2]*member{ms[j], ms[i]})
			}
		}
	}
	return links
}

// cut cuts links until the returned function is called.
func (s *injection) cut(links [][2]*member) func() {
	if len(links) == 0 {
		return nil
	}

	s.c.trace("%s: %d links are cut", s.Kind, len(links))
	k := &cuts{c: s.c}
	k.set(links)
	return func() { k.set(nil) }
}

// stages cuts each set of links in turn, for an equal share of the fault's duration.
func (s *injection) stages(stages ...[][2]*member) func() {
	k := &cuts{c: s.c}
	over := false
	for i, links := range stages {
		s.c.net.At(s.At+s.For*time.Duration(i)/time.Duration(len(stages)), func() {
			if !over {
				k.set(links)
			}
		})
	}

	return func() {
		over = true
		k.set(nil)
	}
}

func oneWayCut(s *injection) func() {
	ms := s.shuffled()
	if s.rng.IntN(2) == 0 {
		ms[0], ms[1] = ms[1], ms[0]
	}
	return s.cut([][2]*member{{ms[0], ms[1]}})
}

// deafLeader cuts all links to the leader. The leader can still send.
func deafLeader(s *injection) func() {
	ms := s.shuffled()
	var links [][2]*member
	for _, m := range ms[1:] {
		links = append(links, [2]*member{m, ms[0]})
	}
	return s.cut(links)
}

// chained cuts the link between the leader and one follower.
func chained(s *injection) func() {
	return s.cut(between(s.shuffled(), func(a, b int) bool { return !(a == 0 && b == 1) }))
}

// quorumLoss cuts all links except those of one follower, so that only this follower (the hub)
// still reaches a quorum.
func quorumLoss(s *injection) func() {
	return s.cut(between(s.shuffled(), func(a, b int) bool { return a == 1 || b == 1 }))
}

// constrained first isolates one follower so that its log falls behind. It then isolates the leader
// and leaves the other members connected only to that follower.
func constrained(s *injection) func() {
	ms := s.shuffled()
	behind := between(ms, func(a, b int) bool { return a != 1 && b != 1 })
	star := between(ms, func(a, b int) bool { return a != 0 && (a == 1 || b == 1) })
	return s.stages(behind, star, star)
}

// rotatingHub cuts all links except those of one member, the hub. Each member is the hub in turn.
func rotatingHub(s *injection) func() {
	ms := s.shuffled()
	var stages [][][2]*member
	for hub := range ms {
		stages = append(stages, between(ms, func(a, b int) bool { return a == hub || b == hub }))
	}
	return s.stages(stages...)
}

// bridge splits the cluster into two halves and one member that reaches both (2/2/1 for five
// members). The leader is never the bridge, because it would be unaffected.
func bridge(s *injection) func() {
	ms := s.shuffled()
	at := 1 + s.rng.IntN(len(ms)-1)
	half := func(i int) bool { return (i+len(ms)-at)%len(ms) <= len(ms)/2 }
	return s.cut(between(ms, func(a, b int) bool { return a == at || b == at || half(a) == half(b) }))
}

// split partitions the cluster into two disconnected groups.
func split(s *injection) func() {
	ms := s.shuffled()
	n := 1 + s.rng.IntN(len(ms)/2)
	return s.cut(between(ms, func(a, b int) bool { return (a < n) == (b < n) }))
}

// flapping cuts and restores one link of the leader every 20 to 420 ms.
func flapping(s *injection) func() {
	ms := s.shuffled()
	link := [][2]*member{{ms[0], ms[1]}, {ms[1], ms[0]}}
	interval := 20*time.Millisecond + rand64(s.rng, 400*time.Millisecond)

	var stages [][][2]*member
	for range 2 + int(s.For/interval) {
		if len(stages)%2 == 0 {
			stages = append(stages, link)
		} else {
			stages = append(stages, nil)
		}
	}
	return s.stages(stages...)
}
