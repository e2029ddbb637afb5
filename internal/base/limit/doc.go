// Package limit bounds the number, size and duration of requests from the network.
package limit
