// Package wrapped finds the connections under the wrappers of a [net.Conn], such as TLS.
package wrapped
