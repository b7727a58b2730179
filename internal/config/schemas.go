package config

import (
	"slices"
	"strings"
)

// RegistryOwner is the topic option that marks the topic of the built-in schema registry.
const RegistryOwner = "karst.registry.owner"

// DefaultSchemasTopic is where any schema registry keeps its state, unless it is told otherwise.
const DefaultSchemasTopic = "_schemas"

// ConfluentJSON is the setting by which JSON keys, patterns and the REST Proxy's fields are treated
// as Confluent does, and not as releases before 0.4.0 did.
const ConfluentJSON = "karst.json.confluent"

// InitialLevelKey stores, among the defaults for all brokers, the cluster level of the release that
// founded the cluster. It is absent in clusters founded before 0.4.0. It is no option, so that a
// tool which replaces all settings does not change the default of ConfluentJSON, and with it the
// partitions of keys.
const InitialLevelKey = "karst.cluster.founded"

// TopicSchemas holds a topic's settings about schemas. The zero value is the default.
type TopicSchemas struct {
	Owner      bool // karst.registry.owner
	Key, Value SchemaRule
	Payload    bool // karst.schema.validation=payload
}

// SchemaRule is the validation of keys or of values.
type SchemaRule struct {
	Validate bool            // confluent.{key,value}.schema.validation
	Strategy SubjectStrategy // confluent.{key,value}.subject.name.strategy
}

// SubjectStrategy says how a subject is named.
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
	rule := func(validation, strategy string) SchemaRule {
		r := SchemaRule{Validate: p.bool(validation)}
		if p.isSet(strategy) {
			r.Strategy = strategyOf(p.string(strategy))
		}
		return r
	}
	return TopicSchemas{
		Owner:   p.bool(RegistryOwner),
		Key:     rule("confluent.key.schema.validation", "confluent.key.subject.name.strategy"),
		Value:   rule("confluent.value.schema.validation", "confluent.value.subject.name.strategy"),
		Payload: p.string("karst.schema.validation") == "payload",
	}
}
