// Package peerhttp carries HTTP requests between two members as frames, on the route that raft's
// messages take. docs/decisions/0013-peer-requests.md explains why.
//
// # Protocol
//
// A request is one frame, and its response is one or more. Their bodies hold the HTTP/1.1 encoding.
// Both sides send a frame until the port reports its ack: again when it is lost, and again at once
// when the route changes. The next part of a response is sent when the previous one is acknowledged.
//
// An ack does not prove that the server still has the request, so the client also repeats the
// request every second until the response is complete. The server ignores a request that it is
// already serving, and abandons one that the client has stopped repeating. A handler may therefore
// run twice for one request, but only if the first response was delivered or the server lost its state.
//
// The patch of a frame is little-endian:
//
//	offset  size  field
//	     0     1  0x84
//	     1     1  1: request; 2: response
//	     2     8  ID of the request
//	    10     8  ID of the handler's run (responses only)
//	    18     4  offset of the body in the message
//	    22     4  size of the message
package peerhttp
