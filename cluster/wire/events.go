package wire

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative events.proto"

// ReadEventsRPC asks a broker for a page of the events that it has recorded.
var ReadEventsRPC = RPC[PbReadEvents, PbEvents, *PbReadEvents, *PbEvents]{Key: 10300}
