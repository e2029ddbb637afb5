// Package etcdhook connects a patched etcd server to the raftdv transport.
//
// The patched server passes its configuration and its unstarted rafthttp.Transport to [New], which
// returns the transport to use. Most other functions are hooks that only the patched server calls.
// Their parameter tr is the transport that New returned.
//
// [Settings] apply to the whole process. A program that embeds etcd calls [Configure] before it
// starts a server. Otherwise the settings are read from the ETCD_DV_* environment variables, which
// also works for binaries that are unaware of this module, such as etcd's own tests. Every setting
// is available as a flag ([Settings.AddFlags]), as an environment variable ([FromEnviron]) and as a
// key in etcd's configuration file ([FromConfigFile]).
package etcdhook
