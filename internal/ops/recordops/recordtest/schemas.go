package recordtest

// SchemaExample is a schema, and a JSON value that round-trips through it exactly.
type SchemaExample struct{ Type, Schema, Message, JSON string }

// SchemaExamples has one order in each format. The ids have more digits than a float keeps.
func SchemaExamples() []SchemaExample {
	return []SchemaExample{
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
	OrderLineProtoBytes = "\x0a\x01A\x12\x02\x08\x07"
	OrderProtoBytes     = "\x0a\x07" + OrderLineProtoBytes + "\x12\x02\x08\x3c"
	OrderLineJSON       = `{"sku":"A","price":{"cents":7}}`
	OrderJSON           = `{"lines":[` + OrderLineJSON + `],"at":"1970-01-01T00:01:00Z"}`
)
