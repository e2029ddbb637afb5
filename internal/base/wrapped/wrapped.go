package wrapped

import (
	"net"
	"reflect"
	"syscall"
)

// maxWrappers limits how many connection wrappers are unwrapped.
const maxWrappers = 8

// Find unwraps c until it finds a connection for which wanted returns true. It returns nil if
// there is none.
func Find(c net.Conn, wanted func(net.Conn) bool) net.Conn {
	for range maxWrappers {
		if wanted(c) {
			return c
		}
		inner, ok := Unwrap(c)
		if !ok {
			return nil
		}
		c = inner
	}
	return nil
}

// Unwrap returns the connection that c returns from NetConn, or embeds as an exported field Conn as
// cmux.MuxConn and deadlineConn do.
func Unwrap(c net.Conn) (net.Conn, bool) {
	if n, ok := c.(interface{ NetConn() net.Conn }); ok {
		return n.NetConn(), true
	}

	v := reflect.Indirect(reflect.ValueOf(c))
	if v.Kind() != reflect.Struct {
		return nil, false
	}
	f := v.FieldByName("Conn")
	if !f.IsValid() || !f.CanInterface() {
		return nil, false
	}

	inner, ok := reflect.TypeAssert[net.Conn](f)
	return inner, ok && inner != nil
}

// As unwraps c until it finds a connection of type T, and reports whether there is one.
func As[T any](c net.Conn) (T, bool) {
	isT := func(c net.Conn) bool {
		_, ok := c.(T)
		return ok
	}
	found, ok := Find(c, isT).(T)
	return found, ok
}

// Socket returns the socket under c, and reports whether it is accessible. Any type that embeds a
// socket will do. The connections of etcd's listener are of such a type.
func Socket(c net.Conn) (syscall.Conn, bool) { return As[syscall.Conn](c) }
