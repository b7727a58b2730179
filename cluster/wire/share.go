package wire

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative share.proto"

// Calls for share groups. The key 10152 is retired.
var (
	ShareGroupOpsRPC    = RPC[PbShareOps, PbShareResults, *PbShareOps, *PbShareResults]{Key: 10150}
	WriteDeadLettersRPC = RPC[PbDeadLetters, PbDeadLettersStored, *PbDeadLetters, *PbDeadLettersStored]{Key: 10151}
)
