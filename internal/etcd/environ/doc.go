// Package environ names the environment variables that configure etcd-dv.
package environ
