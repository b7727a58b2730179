package wire

import "github.com/karstlog/karst/cluster/metadata"

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative table.proto"

// Table asks a leader for the sum of a compacted log's table. It goes only to leaders whose fetch
// responses report removals: the two came with the same release. A question about a stray goes to
// any leader, once the cluster is at TableLevel.
var Table = Method[PbTable, PbTableSum, *PbTable, *PbTableSum]{Key: 10170}

// TableLevel is the cluster level at which every broker has Table.
const TableLevel metadata.Level = 3
