// Package client is a small Go API for programs that write to and read from Karst, Apache Kafka or anything else that speaks
// Kafka's protocol. It is a thin layer over github.com/twmb/franz-go. It offers the familiar options of Kafka's clients, has
// defaults that lose no records, and uses franz-go's record type.
//
//	p, err := client.NewProducer(client.ProducerOptions{Bootstrap: []string{"localhost:9092"}})
//	err = p.Send(ctx, &client.Record{Topic: "orders", Key: []byte("17"), Value: []byte("...")})
//
//	c, err := client.NewConsumer(client.ConsumerOptions{Bootstrap: []string{"localhost:9092"}, Topics: []string{"orders"}, Group: "billing"})
//	err = c.Run(ctx, func(ctx context.Context, records []*client.Record) error { ... })
//
// For other features, pass franz-go options in Extra, or get a consumer's franz-go client from its
// Client method.
package client

import "github.com/twmb/franz-go/pkg/kgo"

// Record is one record. A producer reads Topic, Key, Value, Headers, Timestamp (zero: now) and, with the partitioner
// Explicit, Partition; it fills in Partition, Offset and Timestamp once the record is acknowledged.
type Record = kgo.Record

// Header is a header of a record. Keys may repeat, and order is kept.
type Header = kgo.RecordHeader
