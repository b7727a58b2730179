package e2ekit

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"
)

// ConfluentSchemaRecord returns the record with which Confluent's registry stores a schema. The id
// determines the subject and the schema.
func ConfluentSchemaRecord(id int32) *kgo.Record {
	return &kgo.Record{
		Topic: "_schemas", Key: fmt.Appendf(nil, `{"keytype":"SCHEMA","subject":"s%d","version":1,"magic":1}`, id),
		Value: fmt.Appendf(nil, `{"subject":"s%[1]d","version":1,"id":%[1]d,"schemaType":"JSON",`+
			`"schema":"{\"const\":%[1]d}","deleted":false}`, id),
	}
}
