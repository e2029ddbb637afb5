// Package site starts a cluster of real processes together with the network, the disks and the cgroups on which
// faults act.
//
// A [Config] describes the site, and [Open] builds only the [Equipment] that it asks for. A site without equipment
// runs on loopback and needs no privileges. Links, memory disks and sync gates need root, but that of a user
// namespace suffices. All other equipment needs the machine's root.
//
// Whatever a site has mounted or started goes away when it is closed, or when this process dies.
package site
