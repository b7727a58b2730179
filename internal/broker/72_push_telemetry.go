package broker

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/clusterview/telemetry"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/batch"
)

// PushTelemetry, key 72, version 0 (KIP-714).
func (h telemetryAPI) push(c *protocol.Call, req *kmsg.PushTelemetryRequest) {
	if req.CompressionType != 0 {
		need := batch.MaxStoredDecodeMemory + c.MemoryBudget().RecordBytes
		reservation, err := c.MemoryBudget().Validation.ReserveWeighted(c.Ctx(), need, len(req.Metrics))
		if err != nil {
			c.CloseWithError(err)
			return
		}
		defer reservation.Release()
	}
	err := h.receiver.AcceptPush(c.ReceivedAt(), telemetryClient(c, req.ClientInstanceID), telemetry.PushRequest{
		Subscription: req.SubscriptionID, Terminating: req.Terminating, Compression: req.CompressionType, Data: req.Metrics,
	})
	c.Reply(&kmsg.PushTelemetryResponse{ErrorCode: responseCode(c, err)})
}
