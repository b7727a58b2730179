package recordtest

// Example is a schema, and a JSON value that round-trips through it exactly.
type Example struct{ Type, Schema, Message, JSON string }

// Examples has one order in each format. The ids have more digits than a float keeps.
func Examples() []Example {
	return []Example{
		{
			Type: "AVRO", JSON: `{"id":9007199254740993,"status":"REFUNDED","total":"1.50"}`,
			Schema: `{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},{"name":"status","type":"string"},` +
				`{"name":"total","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}}]}`,
		},
		{
			Type: "PROTOBUF", Message: "shop.Order", JSON: `{"id":"9007199254740993","status":"REFUNDED"}`,
			Schema: `syntax = "proto3"; package shop; message Other {} message Order { int64 id = 1; string status = 2; }`,
		},
		{
			Type: "JSON", JSON: `{"id":9007199254740993,"status":"REFUNDED"}`,
			Schema: `{"type":"object","properties":{"id":{"type":"integer"},"status":{"type":"string"}}}`,
		},
	}
}

// A Protobuf schema with an import, a well-known type and a nested message, and a value without a
// frame. Order is not the first message.
const (
	MoneyProto = "syntax = \"proto3\";\npackage shop;\nmessage Money { int32 cents = 1; }\n"
	OrderProto = `syntax = "proto3";
package shop; // a comment
import "shop/money.proto";
import "google/protobuf/timestamp.proto";
message Other { string note = 1; }
message Order {
  message Line { string sku = 1; Money price = 2; }
  repeated Line lines = 1;
  google.protobuf.Timestamp at = 2;
}
`
	UnframedLine  = "\x0a\x01A\x12\x02\x08\x07"
	UnframedOrder = "\x0a\x07" + UnframedLine + "\x12\x02\x08\x3c"
	LineJSON      = `{"sku":"A","price":{"cents":7}}`
	OrderJSON     = `{"lines":[` + LineJSON + `],"at":"1970-01-01T00:01:00Z"}`
)
