package broker

import (
	"crypto/rand"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/clusterview/telemetry"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/batch"
)

// telemetryAPI receives the metrics of clients. As in Kafka, it needs no permissions.
type telemetryAPI struct{ receiver *telemetry.Receiver }

func (h telemetryAPI) apis() []protocol.API {
	return []protocol.API{protocol.NewAPI(0, 0, h.getSubscriptions), protocol.NewAPI(0, 0, h.push)}
}

func telemetryClient(c *protocol.Call, instance uuid.UUID) telemetry.Client {
	conn := c.Conn()
	return telemetry.Client{
		Instance: instance, ID: c.ClientID(), Software: conn.ClientName, Version: conn.ClientVersion, Principal: c.Identity().Principal,
		Listener: conn.Listener, Addr: conn.Remote,
	}
}

// GetTelemetrySubscriptions, key 71, version 0 (KIP-714): assigns an instance id and returns the
// metrics that the client should push.
func (h telemetryAPI) getSubscriptions(c *protocol.Call, req *kmsg.GetTelemetrySubscriptionsRequest) {
	instance := uuid.UUID(req.ClientInstanceID)
	var err error
	if instance.IsZero() {
		instance, err = uuid.New(rand.Reader)
	}
	s := h.receiver.Subscription(telemetryClient(c, instance))
	c.Reply(&kmsg.GetTelemetrySubscriptionsResponse{
		ErrorCode: responseCode(c, err), ClientInstanceID: instance, SubscriptionID: s.ID, RequestedMetrics: s.Metrics,
		PushIntervalMillis: int32(s.Interval.Milliseconds()), TelemetryMaxBytes: h.receiver.MaxBytes,
		AcceptedCompressionTypes: []int8{int8(batch.Zstd), int8(batch.LZ4), int8(batch.Gzip), int8(batch.Snappy)},
	})
}
