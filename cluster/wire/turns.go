package wire

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative turns.proto"

// EndTurn ends the wait of a share fetch. It needs cluster level 6.
var EndTurn = Method[PbEndTurn, PbTurnEnded, *PbEndTurn, *PbTurnEnded]{Key: 10152}
