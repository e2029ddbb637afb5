package nemesis

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// None is the name of the fault that does nothing, for baselines.
const None = "none"

const (
	// faultTolerant is the size of the smallest cluster that survives the loss of a member.
	faultTolerant = 3

	ms   = time.Millisecond
	mbit = 1e6
)

var catalog = []Fault{
	{Name: None, MinMembers: 1, inject: func(context.Context, *Scene, *Injection) error { return nil }},

	// Processes.
	onMembers("kill leader", kill, leader).orCommand(timeline.Kill),
	onMembers("kill follower", kill, follower).orCommand(timeline.Kill),
	onMembers("kill majority", kill, majority).orCommand(timeline.Kill),
	onMembers("kill all", kill, everyone).orCommand(timeline.Kill),
	onMembers("pause leader", pause, leader).orCommand(timeline.Pause),
	onMembers("pause follower", pause, follower).orCommand(timeline.Pause),
	onMembers("pause majority", pause, majority).orCommand(timeline.Pause),
	onMembers("short-pause leader", pause, leader), // An operator's commands could not keep it short.
	onMembers("terminate leader", terminate, leader).orCommand(timeline.Terminate),
	onMembers("restart peer-down", restartWithPeerDown, follower).needing(site.Links),
	onMembers("swap leader", swap, leader),
	onMembers("swap follower", swap, follower),
	onMembers("cpu-limit leader", limitCPU, leader).needing(site.CPUGroups),

	// Membership.
	onMembers("member leader", replace, leader),
	onMembers("member follower", replace, follower),
	onMembers("member two-changes", changeTwice, dispensable),

	// Storage.
	onMembers("disk stall-leader", stallSyncs, leader).needing(site.SyncGates),
	onMembers("disk stall-follower", stallSyncs, follower).needing(site.SyncGates),
	onMembers("freeze all", stallSyncs, everyone).needing(site.SyncGates),
	onMembers("fsfreeze leader", freezeFileSystem, leader).needing(site.FreezableDisks),
	onMembers("disk full-leader", fillDisk, leader).needing(site.SyncGates | site.MemoryDisks),
	onMembers("disk full-follower", fillDisk, follower).needing(site.SyncGates | site.MemoryDisks),
	onMembers("slow-disk leader", slowSyncs(slowSync), leader).needing(site.SyncGates),
	onMembers("slow-disk follower", slowSyncs(slowSync), follower).needing(site.SyncGates),
	onMembers("slow-disk all", slowSyncs(slowSync), everyone).needing(site.SyncGates),
	onMembers("stall-apply leader", stallApply, leader).needing(site.SyncGates),
	onMembers("defragment follower", defragment, follower).needing(site.SyncGates),
	onMembers("restore snapshot", restore(fault.SaveSnapshot), follower),
	onMembers("restore directory", restore(copyDataDir), follower),

	// Load.
	onMembers("watchers leader", generate(watcherLoad), leader),
	onMembers("passwords leader", generate(passwordLoad), leader),
	onMembers("overload all", generate(putLoad), everyone),

	// Connectivity.
	onMembers("no-new-connections all", refuseConnections, everyone).needing(site.Links),
	cut("partition leader", steady(aroundLeader)),
	cut("partition followers", steady(aroundFollowerMinority)),
	cut("partition leader-minority", steady(aroundLeaderMinority)).from(5),
	cut("partition ring", steady(ring)).from(5),
	cut("partition chain", steady(chain)).from(4),
	cut("cut leader-follower", steady(leaderAndFollower)),
	cut("cut follower-follower", steady(twoFollowers)),
	cut("one-way to-leader", steady(toLeader)),
	cut("one-way from-leader", steady(fromLeader)),
	cut("one-way to-follower", steady(toFollower)),
	cut("one-way from-follower", steady(fromFollower)),
	cut("bridge follower", steady(bridgedByFollower)),
	cut("bridge leader", steady(bridgedByLeader)),
	cut("hub follower", steady(allButFollower)),
	cut("hub lagging-follower", laggingHub),
	cut("hub rotating-2s", rotatingHub(2*time.Second)),
	cut("flap leader", flapRandomly(aroundLeader)),
	cut("flap link", flapRandomly(leaderAndFollower)),
	cut("flap link-300ms", flapEvery(300*ms, leaderAndFollower)),

	// The quality of links.
	impair("delay-2ms all", allLinks, netns.Shape{Delay: 2 * ms}),
	impair("delay-50ms all", allLinks, netns.Shape{Delay: 50 * ms}),
	impair("delay-200ms all", allLinks, netns.Shape{Delay: 200 * ms}),
	impair("jitter all", allLinks, netns.Shape{Delay: 20 * ms, Jitter: 15 * ms}),
	impair("loss-1 all", allLinks, netns.Shape{Loss: 1}),
	impair("loss-5 all", allLinks, netns.Shape{Loss: 5}),
	impair("loss-10 all", allLinks, netns.Shape{Loss: 10}),
	impair("loss-10 follower", aroundFollower, netns.Shape{Loss: 10}),
	impair("reordering all", allLinks, netns.Shape{Overtakes: 10, Duplicates: 1}),
	impair("rate-1 all", allLinks, netns.Shape{Rate: 1 * mbit}),
	impair("rate-5 all", allLinks, netns.Shape{Rate: 5 * mbit}),
	impair("rate-10 all", allLinks, netns.Shape{Rate: 10 * mbit}),
	impair("tunnel all", allLinks, netns.Shape{UDPMax: 1250}),
	impair("udp-cut all", allLinks, netns.Shape{UDPCut: true}),
	impair("udp-policed all", allLinks, netns.Shape{UDPRate: 200}),
	impair("stall-300ms all", allLinks, netns.Shape{StallEvery: 3 * time.Second, StallFor: 300 * ms}),
	impair("stall-300ms link", leaderAndFollower, netns.Shape{StallEvery: 3 * time.Second, StallFor: 300 * ms}),
	impair("stall-1s all", allLinks, netns.Shape{StallEvery: 5 * time.Second, StallFor: time.Second}),
	impair("stall-1s link", leaderAndFollower, netns.Shape{StallEvery: 5 * time.Second, StallFor: time.Second}),
	impair("mtu-1200 router", allLinks, netns.Shape{MTU: 1200}),
	onMembers("mtu-576 all", lowerMTU(576), everyone).needing(site.Links),
	onMembers("mtu-1000 all", lowerMTU(1000), everyone).needing(site.Links),
	onMembers("mtu-1200 all", lowerMTU(1200), everyone).needing(site.Links),
}

// Named returns the fault with the given name. It panics if there is none, so it is meant for names
// that are constants.
func Named(name string) Fault {
	i := slices.IndexFunc(catalog, func(f Fault) bool { return f.Name == name })
	if i < 0 {
		panic(fmt.Sprintf("nemesis: the catalog has no fault %q", name))
	}
	return catalog[i]
}

func onMembers(name string, inject injector, target selector) Fault {
	return Fault{Name: name, MinMembers: faultTolerant, target: target, inject: inject}
}

func (f Fault) needing(e site.Equipment) Fault {
	f.Needs |= e
	return f
}

func (f Fault) from(members int) Fault {
	f.MinMembers = members
	return f
}

func (f Fault) orCommand(command timeline.Fault) Fault {
	f.Command = command
	return f
}
