// Package claim serves Lock and Campaign, so that a call that was abandoned during its wait neither releases what a
// later call has acquired, nor brings back what a later call has released.
//
// Both calls add a key to a queue under the lock's name, and succeed when no older key is left. The key is named after
// the client's lease, so a client that gives up and calls again uses the same key. In etcd, the second call takes the
// key over as it is, and the first may delete it afterwards. Here, calls follow four rules:
//
//  1. Every call writes the key before it waits, even if it exists.
//  2. A call that fails deletes the key only if that write is still the last, and the key was not first in the queue
//     at that write.
//  3. A call succeeds only if, at one revision, the key is first in the queue and a write of its own is the last. If it
//     finds the key rewritten when its turn comes, it writes it again.
//  4. After its first write, a call neither creates the key nor changes its value. If the key was deleted, it fails.
//
// After a success, no call that wrote earlier can delete the key, because its write is not the last. Neither can one
// that writes later, because it finds the key first in the queue. Rule 4 is needed because a member cannot tell whether
// a client still waits: while the member was cut off, the client may have acquired and released the key elsewhere.
// The first write itself can arrive that late too, as in etcd.
//
// The keys are those of etcd's package concurrency, so its clients and stock members share the queue. Their own calls
// keep the race.
package claim
