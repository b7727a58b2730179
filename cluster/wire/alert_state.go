package wire

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative ledger.proto"

// ExchangeAlerts sends a broker the caller's open findings and undelivered notifications, and
// returns that broker's own.
var ExchangeAlerts = Method[PbLedger, PbLedger, *PbLedger, *PbLedger]{Key: 10305}
