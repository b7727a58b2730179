package wire

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative txn_markers.proto"

// Mark asks a leader to write the markers of a decided transaction, or to sync its records before
// the decision. A sync needs a connection of its own, because its answer waits for disks.
var Mark = Method[PbMarks, PbMarked, *PbMarks, *PbMarked]{Key: 10130}
