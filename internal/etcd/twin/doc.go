// Package twin notices that an etcd member is an empty twin: it has lost its data, and has founded a cluster of its
// own at the peer URL by which another cluster still knows it. The package only reports that, and refuses nothing.
//
// Requests from another cluster alone prove little, because old members also dial a cluster that was restored, and
// because addresses are reused. A member is therefore a twin only while all of this is true:
//
//  1. It has founded its cluster alone and without data, and the cluster was neither restored nor forced since.
//  2. It is still the only voter, and no member has been removed.
//  3. Members of one other cluster keep sending requests for one of its advertised peer URLs.
//  4. That cluster first did so within a day of the founding.
//  5. With peer TLS, every request to a peer listener needs a trusted client certificate.
//
// A file records what the first and the fourth rule need across restarts.
package twin
