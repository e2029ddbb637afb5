// Package inherit lets leases keep their remaining time through the changes of leader that stock etcd
// would not have had.
//
// Only etcd's leader knows of renewals, so a new leader restarts every TTL. Frequent changes of leader
// would therefore keep abandoned leases alive forever. But after a short pause or cut, and after a transfer
// for health or placement, the previous leader is alive and can be asked:
//
//  1. The successor checks, as soon as it campaigns, whether its predecessor responds before raft's own
//     timer could have fired (contact.go).
//  2. The predecessor saves the expiries when it is demoted, and serves them (predecessor.go).
//  3. The successor is promoted with restarted TTLs, and serves clients at once. When the expiries arrive,
//     it adopts them and adds the length of the interruption (successor.go).
//
// If any step fails, the restarted TTLs remain, as in stock etcd. No lease expires earlier than a client
// was told (invariant L2). See docs/design/requests.md#lease-inheritance for the argument.
package inherit
