// Package yamlfile reads the YAML files that users give to raftdv-lab. It bounds their size, and reports each
// mistake in their syntax with its position and its cause.
package yamlfile
