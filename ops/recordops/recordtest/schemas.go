package recordtest

// Example is a schema, and JSON that it decodes to exactly.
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
