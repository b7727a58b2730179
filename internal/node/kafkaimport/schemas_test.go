package kafkaimport_test

import "testing"

// These settings need a cluster level, which a new cluster does not have yet when it imports.
func TestImportKeepsConfluentSchemaValidationSettings(t *testing.T) {
	k := newKafka(t)
	k.topic("t")
	k.set(ofTopic, "t", "confluent.value.schema.validation=true")
	requireContains(t, k.start(t.TempDir()).settings("t", "confluent.value.schema.validation"), "true")
}
