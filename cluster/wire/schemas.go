package wire

import "google.golang.org/protobuf/types/known/emptypb"

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative schemas.proto"

// The calls of the schema registry.
var (
	// ReadSchemas asks the leader of the registry's topic for committed batches.
	ReadSchemas = Method[PbSchemaRead, PbSchemaPage, *PbSchemaRead, *PbSchemaPage]{Key: 10200}
	// WriteSchemas asks the leader of the registry's topic to validate a change and write it.
	WriteSchemas = Method[PbSchemaWrite, PbSchemaWritten, *PbSchemaWrite, *PbSchemaWritten]{Key: 10201}
	// SchemaGroups asks a group coordinator whether another schema registry is running.
	SchemaGroups = Method[emptypb.Empty, PbSchemaGroups, *emptypb.Empty, *PbSchemaGroups]{Key: 10202}
)
