package controller

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

func TestStoredOversizedValueCanStayOrShrinkButNotGrow(t *testing.T) {
	const name = "leader.replication.throttled.replicas"
	pairs := make([]string, 6000)
	for i := range pairs {
		pairs[i] = fmt.Sprint(i, ":1")
	}
	stored := strings.Join(pairs, ",")
	v := View{Image: metadata.EmptyImage(), Self: 1}
	apply := func(c metadata.Command, err error) {
		t.Helper()
		if err == nil {
			v.Image, _, err = v.Image.Apply(v.Image.Index()+1, c)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	topic := metadata.Resource{Type: metadata.ResourceTopic, Name: "t"}
	apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: uuid.UUID{1}}}, nil)
	apply(v.ImportTopic(ImportTopic{Name: "t", Partitions: 1}, TopicRandomness{ID: uuid.UUID{2}}))
	apply(metadata.SetConfigs{Resource: topic, Set: map[string]string{name: stored}}, nil)

	for _, c := range []struct {
		what              string
		op                ConfigOp
		replace, rejected bool
	}{
		{what: "another setting", op: ConfigOp{"retention.ms", ConfigOpSet, new("1000")}},
		{what: "the same value", op: ConfigOp{name, ConfigOpSet, &stored}},
		{what: "the same value in AlterConfigs", op: ConfigOp{name, ConfigOpSet, &stored}, replace: true},
		{what: "a short value", op: ConfigOp{name, ConfigOpSet, new("*")}},
		{what: "a subtraction", op: ConfigOp{name, ConfigOpSubtract, new("0:1")}},
		{what: "a deletion", op: ConfigOp{name, ConfigOpDelete, nil}},
		{what: "an append", op: ConfigOp{name, ConfigOpAppend, new("0:2")}, rejected: true},
		{what: "another oversized value", op: ConfigOp{name, ConfigOpSet, new(stored[4:])}, rejected: true},
	} {
		_, err := v.AlterConfigs(ConfigChange{Resource: topic, Ops: []ConfigOp{c.op}, Replace: c.replace})
		if c.rejected && !errors.As(err, new(*ConfigError)) || !c.rejected && err != nil {
			t.Errorf("%s: %v", c.what, err)
		}
	}
}
