package interop

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bufbuild/protocompile"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/avrov2"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/jsonschema"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/protobuf"
	"github.com/twmb/franz-go/pkg/kgo"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/dynamicpb"
)

type shopOrder struct {
	ID       int `avro:"id" json:"id"`
	Customer struct {
		Name string `avro:"name" json:"name"`
	} `avro:"customer" json:"customer"`
	Note string `avro:"note" json:"note,omitempty"`
}

// goSerializers are those of confluent-kafka-go. Each call has a client with an empty cache.
type goSerializers struct {
	t   *testing.T
	url string
}

// roundTrip does what clients/serializers.py does.
func (g goSerializers) roundTrip(broker string) string {
	ctx, cancel := context.WithTimeout(g.t.Context(), 2*time.Minute)
	defer cancel()
	var out strings.Builder
	for _, suffix := range schemaSuffixes {
		topic := "go-" + suffix
		kafka, err := kgo.NewClient(kgo.SeedBrokers(broker), kgo.DefaultProduceTopic(topic), kgo.ConsumeTopics(topic))
		g.check(err)
		defer kafka.Close()
		for i, order := range shopOrders("go") {
			g.check(kafka.ProduceSync(ctx, kgo.SliceRecord(g.serialize(suffix, i+1, order))).FirstErr())
		}
		for n := 0; n < 2; {
			fetches := kafka.PollFetches(ctx)
			g.check(fetches.Err())
			for _, r := range fetches.Records() {
				fmt.Fprintf(&out, "%s\n", g.deserialize(suffix, r.Value))
				n++
			}
		}
	}
	return out.String()
}

func (g goSerializers) check(err error) {
	g.t.Helper()
	if err != nil {
		g.t.Fatal(err)
	}
}

func (g goSerializers) client() schemaregistry.Client {
	c, err := schemaregistry.NewClient(schemaregistry.NewConfig(g.url))
	g.check(err)
	return c
}

// register registers a version of the order with its reference, and returns its id.
func (g goSerializers) register(suffix string, version int, format, reference string) int {
	text := func(name string) string {
		b, err := os.ReadFile(filepath.Join(schemaDir, name))
		g.check(err)
		return string(b)
	}
	subject := "customer." + suffix
	customer, err := g.client().RegisterFullResponse(subject,
		schemaregistry.SchemaInfo{SchemaType: format, Schema: text(subject)}, false)
	g.check(err)
	id, err := g.client().Register("go-"+suffix+"-value", schemaregistry.SchemaInfo{
		SchemaType: format, Schema: text(fmt.Sprintf("order%d.%s", version, suffix)),
		References: []schemaregistry.Reference{{Name: reference, Subject: subject, Version: customer.Version}},
	}, false)
	g.check(err)
	return id
}

// message returns an empty order of one version, as generated code would.
func (g goSerializers) message(version int) *dynamicpb.Message {
	compiler := protocompile.Compiler{Resolver: &protocompile.SourceResolver{ImportPaths: []string{schemaDir}}}
	files, err := compiler.Compile(g.t.Context(), fmt.Sprintf("order%d.proto", version))
	g.check(err)
	return dynamicpb.NewMessage(files[0].Messages().Get(0))
}

func (g goSerializers) serialize(suffix string, version int, order string) []byte {
	var value any = new(shopOrder)
	g.check(json.Unmarshal([]byte(order), value))
	var serializer serde.Serializer
	var err error
	switch suffix {
	case "avsc":
		c := avrov2.NewSerializerConfig()
		c.AutoRegisterSchemas, c.UseSchemaID = false, g.register(suffix, version, "AVRO", "shop.Customer")
		serializer, err = avrov2.NewSerializer(g.client(), serde.ValueSerde, c)
	case "json":
		c := jsonschema.NewSerializerConfig()
		c.AutoRegisterSchemas, c.UseSchemaID = false, g.register(suffix, version, "JSON", "customer.json")
		c.EnableValidation = true
		serializer, err = jsonschema.NewSerializer(g.client(), serde.ValueSerde, c)
	default:
		m := g.message(version)
		g.check(protojson.Unmarshal([]byte(order), m))
		value = m
		serializer, err = protobuf.NewSerializer(g.client(), serde.ValueSerde, protobuf.NewSerializerConfig())
	}
	g.check(err)
	b, err := serializer.Serialize("go-"+suffix, value)
	g.check(err)
	return b
}

func (g goSerializers) deserialize(suffix string, record []byte) []byte {
	var value any = new(shopOrder)
	var deserializer serde.Deserializer
	var err error
	switch suffix {
	case "avsc":
		deserializer, err = avrov2.NewDeserializer(g.client(), serde.ValueSerde, avrov2.NewDeserializerConfig())
	case "json":
		deserializer, err = jsonschema.NewDeserializer(g.client(), serde.ValueSerde, jsonschema.NewDeserializerConfig())
	default:
		value = g.message(2)
		deserializer, err = protobuf.NewDeserializer(g.client(), serde.ValueSerde, protobuf.NewDeserializerConfig())
	}
	g.check(err)
	g.check(deserializer.DeserializeInto("go-"+suffix, record, value))
	b, err := json.Marshal(value)
	if m, ok := value.(*dynamicpb.Message); ok {
		b, err = protojson.Marshal(m)
	}
	g.check(err)
	return b
}
