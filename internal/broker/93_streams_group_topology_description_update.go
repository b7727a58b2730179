package broker

import (
	"cmp"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// StreamsGroupTopologyDescriptionUpdate, key 93, version 0. Kafka stores descriptions in a Java
// plug-in. Like Kafka without one, the broker never asks for a description and rejects one with
// UNSUPPORTED_VERSION.
func (h streamsAPI) updateTopologyDescription(c *protocol.Call, req *kmsg.StreamsGroupTopologyDescriptionUpdateRequest) {
	resp := kmsg.NewPtrStreamsGroupTopologyDescriptionUpdateResponse()
	err := cmp.Or(h.authz.check(c, acl.Read, acl.Group, req.Group), fmt.Errorf("%w: topology descriptions are not stored", errVersionTooOld))
	resp.ErrorCode, resp.ErrorMessage = codeOf(err), errorMessage(err)
	c.Reply(resp)
}
