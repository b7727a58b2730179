package broker

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/protocol"
)

// UpdateFeatures, key 57, versions 0-2 (KIP-584). The release determines the feature levels, so the
// current level is accepted and any other is rejected.
// v1 upgrade types, validate only
// v2 no per-feature results
func (a *adminAPI) updateFeatures(c *protocol.Call, req *kmsg.UpdateFeaturesRequest) {
	resp := req.ResponseKind().(*kmsg.UpdateFeaturesResponse)
	if err := a.authz.checkAlterCluster(c, "%s", markIfDryRun(req.ValidateOnly, "feature levels")); err != nil {
		resp.ErrorCode, resp.ErrorMessage = codeOf(err), errorMessage(err)
		c.Reply(resp)
		return
	}
	for _, u := range req.FeatureUpdates {
		err := checkFeature(u.Feature, u.MaxVersionLevel)
		if err != nil && resp.ErrorCode == codeNone {
			resp.ErrorCode, resp.ErrorMessage = codeOf(err), errorMessage(err)
		}
		if req.Version <= 1 {
			r := kmsg.NewUpdateFeaturesResponseResult()
			r.Feature, r.ErrorCode, r.ErrorMessage = u.Feature, codeOf(err), errorMessage(err)
			resp.Results = append(resp.Results, r)
		}
	}
	c.Reply(resp)
}
