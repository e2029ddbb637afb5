// Protogen generates Go code for a protobuf file in the current directory. It runs protoc-gen-go
// and protoc-gen-go-grpc, which internal/dev/tools/go.mod pins as tools, and parses the file itself so
// that protoc need not be installed.
package main
