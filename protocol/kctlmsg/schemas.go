package kctlmsg

// CallSchemaRegistry carries one call of the schema registry's REST API, so that kctl needs no URL.
// The registry checks the permissions for each subject.
var CallSchemaRegistry = Method[SchemaRegistryRequest, SchemaRegistryResponse]{CallSchemaRegistryKey}

// CallSchemaRegistryKey is the API key of CallSchemaRegistry.
const CallSchemaRegistryKey = 10080

// SchemaRegistryRequest is an HTTP request without its headers.
type SchemaRegistryRequest struct {
	Method string `json:"method"`
	URI    string `json:"uri"` // the escaped path and the query
	Body   []byte `json:"body,omitempty"`
}

// SchemaRegistryResponse is an HTTP response without its headers.
type SchemaRegistryResponse struct {
	Status int    `json:"status"`
	Body   []byte `json:"body,omitempty"`
	// AllPatterns reports to encoders, whose users may not be allowed to describe settings, that
	// karst.json.confluent is true.
	AllPatterns bool `json:"all_patterns,omitempty"`
}

// RegistryTopicPath is Karst's addition to the API. GET returns a RegistryTopic. POST adopts the
// topic and DELETE releases it; both return it as it is then, or would be with ?dryRun=true.
const RegistryTopicPath = "/karst/topic"

// RegistryTopic describes the topic in which the registry keeps its state.
type RegistryTopic struct {
	Name   string `json:"topic"`
	Exists bool   `json:"exists"`
	// Owned indicates that Karst's registry writes the topic. Otherwise the registry serves the
	// topic read-only.
	Owned bool `json:"owned"`
	// Changed indicates that this call has adopted or released the topic, or would have.
	Changed  bool `json:"changed,omitempty"`
	Subjects int  `json:"subjects"`
	Versions int  `json:"versions"`
	Skipped  int  `json:"skipped_records"` // that the registry cannot read
}
