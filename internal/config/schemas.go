package config

import (
	"slices"
	"strings"
)

// RegistryOwnerKey is the topic option that marks the topic of the built-in schema registry.
const RegistryOwnerKey = "karst.registry.owner"

// DefaultSchemasTopic is the topic in which schema registries store their state by default.
const DefaultSchemasTopic = "_schemas"

// ConfluentJSONKey is the setting by which JSON keys, patterns and the REST Proxy's fields are
// treated as Confluent does, and not as releases before 0.4.0 did.
const ConfluentJSONKey = "karst.json.confluent"

// InitialClusterLevelKey is the key, among the cluster-wide defaults, of the cluster level at which
// the cluster was created. It is absent in clusters created before 0.4.0. It is not an option, so
// that a tool which replaces all settings does not change the default of ConfluentJSONKey, and with
// it the partitioning of keys.
const InitialClusterLevelKey = "karst.cluster.founded"

// TopicSchemas holds a topic's settings about schemas. The zero value is the default.
type TopicSchemas struct {
	Owner      bool // karst.registry.owner
	Key, Value SchemaValidation
	Payload    bool // karst.schema.validation=payload
}

// SchemaValidation is the validation of keys or of values.
type SchemaValidation struct {
	Validate bool            // confluent.{key,value}.schema.validation
	Strategy SubjectStrategy // confluent.{key,value}.subject.name.strategy
}

// SubjectStrategy is a subject naming strategy of the schema registry.
type SubjectStrategy int8

// The strategies, in the order of strategyNames.
const (
	TopicNameStrategy       SubjectStrategy = iota // TOPIC-key, TOPIC-value
	RecordNameStrategy                             // the record's full name
	TopicRecordNameStrategy                        // TOPIC-NAME
)

const strategyNames = "TopicNameStrategy, RecordNameStrategy, TopicRecordNameStrategy"

// strategyOf returns the subject naming strategy with the given name, or -1 for an unknown name.
func strategyOf(value string) SubjectStrategy {
	name := strings.TrimPrefix(value, "io.confluent.kafka.serializers.subject.")
	return SubjectStrategy(slices.Index(strings.Split(strategyNames, ", "), name))
}

func checkStrategy(value string) string {
	if strategyOf(value) < 0 {
		return "String must be one of: " + strategyNames
	}
	return ""
}

func (p *parser) topicSchemas() TopicSchemas {
	rule := func(validation, strategy string) SchemaValidation {
		r := SchemaValidation{Validate: p.bool(validation)}
		if p.isSet(strategy) {
			r.Strategy = strategyOf(p.string(strategy))
		}
		return r
	}
	return TopicSchemas{
		Owner:   p.bool(RegistryOwnerKey),
		Key:     rule("confluent.key.schema.validation", "confluent.key.subject.name.strategy"),
		Value:   rule("confluent.value.schema.validation", "confluent.value.subject.name.strategy"),
		Payload: p.string("karst.schema.validation") == "payload",
	}
}
