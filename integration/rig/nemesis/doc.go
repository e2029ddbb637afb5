// Package nemesis is the catalog of the faults that the laboratory injects into real clusters. The
// benchmarks, the Jepsen tests and the pair tests all select their faults from it by name. A nemesis is
// what injects faults in a Jepsen test.
//
// A [Fault] is an action and a target, such as "pause leader". To use one, a caller
//
//  1. starts a cluster with the equipment that [Fault.Needs] lists,
//  2. describes the cluster and the current roles of its members in a [Scene],
//  3. calls [Fault.Inject], which fails unless the fault has taken effect, and
//  4. calls [Injection.Heal] when the fault has lasted long enough, even if Inject has failed.
//
// Faults may overlap, unless both cut links, both impair links, or both act on the same disk. The
// mechanisms are in the packages cluster, netns and fault.
//
// A [Play] injects the faults of a scenario instead. It uses the same injectors, but package timeline
// chooses their times and their victims.
//
// In an [ExistingScene], the user's commands take the place of the injectors.
package nemesis
