package wire

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative ledger.proto"

// ExchangeAlertsRPC sends a broker the caller's open findings and undelivered notifications, and
// returns that broker's own.
var ExchangeAlertsRPC = RPC[PbLedger, PbLedger, *PbLedger, *PbLedger]{Key: 10305}
