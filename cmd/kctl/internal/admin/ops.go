package admin

import "github.com/karstlog/karst/internal/ops"

// Ops is the client for the operations that kctl shares with the console.
func (l *Client) Ops() ops.Client {
	return ops.Client{Kafka: l.Kafka, Seeds: l.Seeds, Derive: l.Derive}
}
