package wire

import "google.golang.org/protobuf/types/known/emptypb"

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative schemas.proto"

// The calls of the schema registry.
var (
	// ReadSchemasRPC asks the leader of the registry's topic for committed batches.
	ReadSchemasRPC = RPC[PbSchemaRead, PbSchemaPage, *PbSchemaRead, *PbSchemaPage]{Key: 10200}
	// WriteSchemasRPC asks the leader of the registry's topic to validate a change and write it.
	WriteSchemasRPC = RPC[PbSchemaWrite, PbSchemaWritten, *PbSchemaWrite, *PbSchemaWritten]{Key: 10201}
	// SchemaRegistryGroupsRPC asks a group coordinator whether another schema registry is running.
	SchemaRegistryGroupsRPC = RPC[emptypb.Empty, PbSchemaGroups, *emptypb.Empty, *PbSchemaGroups]{Key: 10202}
)
