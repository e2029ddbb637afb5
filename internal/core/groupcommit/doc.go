// Package groupcommit decides when a leader passes its waiting proposals to raft, and thereby begins its next
// write. See docs/design/requests.md#group-commit.
//
// A program handles one Ready at a time, and writes before it applies. A leader that appended every proposal
// at once would begin its next write just before its followers acknowledge the last. That commit would wait
// for the write, and then share a Ready with a third. A [Pacer] avoids this with three measures:
//
//   - Splitting: after a slow write, the next Ready gets no proposals, so that commits need not wait for a write.
//   - Awaiting: if the followers are near, the proposals also wait for the commit of that write.
//   - Gathering: they then wait for the next proposals of the callers that the commit has released.
//
// Each measure is suspended while it does not pay. None affects safety, because a proposal that waits is like one
// that was made later.
//
// A Pacer is a pure state machine. The caller must
//
//  1. call Next before it takes each Ready, and do what that returns, and
//  2. call Advanced after each Ready.
package groupcommit
