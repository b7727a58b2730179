package wire

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative share.proto"

// Calls for share groups. They need cluster level 2. The key 10152 must stay unused: brokers of 0.6.0
// send a hint with it, and do without an answer.
var (
	ShareOps    = Method[PbShareOps, PbShareResults, *PbShareOps, *PbShareResults]{Key: 10150}
	DeadLetters = Method[PbDeadLetters, PbDeadLettersStored, *PbDeadLetters, *PbDeadLettersStored]{Key: 10151}
)
