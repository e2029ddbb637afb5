// Package nemesis injects the faults of timelines into real clusters. A nemesis is what injects faults in a
// Jepsen test.
//
// A [Scene] is a cluster on which faults can act: a site with the equipment that [Needs] returns, or an existing
// cluster with the user's commands. There are two ways to play a timeline on it:
//
//   - A [Play] lasts for a given time, follows the leader, reports every event, and returns the records of its faults.
//   - [Scene.Inject] keeps the members' roles as they were, and lasts until the caller heals it.
//
// Both use one driver (play.go), which performs the actions of a timeline.Player. Timelines may overlap on a scene,
// unless both act on the same part of a member. The table in methods.go says how each fault is injected, and the
// mechanisms are in the packages cluster, netns and fault.
package nemesis
