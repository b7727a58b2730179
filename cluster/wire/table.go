package wire

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative table.proto"

// Table asks a leader for the sum of a compacted log's table. It goes only to leaders whose fetch
// responses report removals: the two came with the same release.
var Table = Method[PbTable, PbTableSum, *PbTable, *PbTableSum]{Key: 10170}
