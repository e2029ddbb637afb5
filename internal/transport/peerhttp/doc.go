// Package peerhttp carries HTTP requests between two members as frames, on the same route as Raft
// messages. See docs/design/network.md#peer-requests for the rationale.
//
// # Protocol
//
// A request is one frame, and its response is one or more frames. The frame bodies hold the
// HTTP/1.1 encoding. Both sides resend a frame when it is lost, and immediately when the route
// changes, until the port reports an acknowledgment. Each part of a response is sent after the
// previous part is acknowledged.
//
// An acknowledgment does not prove that the server still has the request, so the client also
// repeats the request every second until the response is complete. The server ignores a request
// that it is already serving, and abandons a request that the client has stopped repeating. A
// handler may therefore run twice for one request, but only if the first response was delivered or
// the server lost its state.
//
// The prefix of a frame is little-endian:
//
//	offset  size  field
//	     0     1  0x84
//	     1     1  1: request; 2: response
//	     2     8  ID of the request
//	    10     8  ID of the handler's run (responses only)
//	    18     4  offset of the body in the message
//	    22     4  size of the message
package peerhttp
