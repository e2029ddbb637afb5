// Protogen generates Go code for a protobuf file. It runs protoc-gen-go and protoc-gen-go-grpc, which its
// module pins as tools, so it must be run within that module. It parses the file itself, so that protoc need not
// be installed.
package main
