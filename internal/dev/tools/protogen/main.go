package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/bufbuild/protocompile"
	"github.com/bufbuild/protocompile/protoutil"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/pluginpb"
)

// plugins are the protoc plugins that generate the message code and the service code.
var plugins = []string{"protoc-gen-go", "protoc-gen-go-grpc"}

// parameter tells the plugins to write their output next to the protobuf file.
const parameter = "paths=source_relative"

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: protogen ROOT FILE.proto")
		os.Exit(2)
	}
	if err := generate(context.Background(), os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, "protogen:", err)
		os.Exit(1)
	}
}

// generate writes the Go code for the file top/name into the same directory. It registers the file under
// name, which should be its path from the module root, because such names must be unique within a process.
func generate(ctx context.Context, top, name string) error {
	request, err := parse(ctx, top, name)
	if err != nil {
		return err
	}
	in, err := proto.Marshal(request)
	if err != nil {
		return err
	}

	for _, plugin := range plugins {
		if err := run(ctx, top, plugin, in); err != nil {
			return fmt.Errorf("%s: %w", plugin, err)
		}
	}
	return nil
}

// parse builds the request for the plugins. The request lists every imported file before the files
// that import it.
func parse(ctx context.Context, top, name string) (*pluginpb.CodeGeneratorRequest, error) {
	c := protocompile.Compiler{
		Resolver:       protocompile.WithStandardImports(&protocompile.SourceResolver{ImportPaths: []string{top}}),
		SourceInfoMode: protocompile.SourceInfoStandard, // keep comments
	}
	files, err := c.Compile(ctx, name)
	if err != nil {
		return nil, err
	}

	r := &pluginpb.CodeGeneratorRequest{FileToGenerate: []string{name}, Parameter: new(parameter)}
	addFile(r, files[0], map[string]bool{})
	return r, nil
}

func addFile(r *pluginpb.CodeGeneratorRequest, f protoreflect.FileDescriptor, seen map[string]bool) {
	if seen[f.Path()] {
		return
	}
	seen[f.Path()] = true

	for i := range f.Imports().Len() {
		addFile(r, f.Imports().Get(i).FileDescriptor, seen)
	}
	r.ProtoFile = append(r.ProtoFile, protoutil.ProtoFromFileDescriptor(f))
}

// run sends the request to one plugin and writes the files that the plugin returns.
func run(ctx context.Context, top, plugin string, in []byte) error {
	cmd := exec.CommandContext(ctx, "go", "tool", plugin)
	cmd.Stdin = bytes.NewReader(in)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return err
	}

	// A plugin reports a problem with its input in the response, and still exits with status 0.
	var answer pluginpb.CodeGeneratorResponse
	if err := proto.Unmarshal(out, &answer); err != nil {
		return err
	}
	if answer.Error != nil {
		return errors.New(answer.GetError())
	}

	for _, f := range answer.GetFile() {
		name := filepath.Join(top, filepath.FromSlash(f.GetName()))
		if err := os.WriteFile(name, []byte(f.GetContent()), 0o644); err != nil {
			return err
		}
	}
	return nil
}
