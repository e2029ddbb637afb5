// Package powerloss tests that etcd-dv and durable ordered groups keep all that they have acknowledged
// if every member loses power at once. The members run on the emulated devices of package slowdisk.
// The tests need root and have the build tag long.
//
// The flag -cuts sets the number of power cuts in each mode, and -flags replaces the modes by the given flags of etcd-dv.
package powerloss
