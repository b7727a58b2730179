package protocol

import (
	"cmp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	keyProduce     = 0
	keyFetch       = 1
	keyAPIVersions = 18
)

// The error codes of ApiVersions, which is the only API that this package serves itself.
const (
	codeUnsupportedVersion = 35
	codeInvalidRequest     = 42
	codeRebootstrap        = 129
)

// kctlClientName is the only client software name whose ApiVersions response lists Karst's own
// APIs.
const kctlClientName = "kctl"

// apiVersions serves ApiVersions, key 18, versions 0-5, from the table.
// v3 flexible, client software (KIP-511), features (KIP-584)
// v4 features with a minimum of 0
// v5 cluster and node that the client thinks it talks to (KIP-1242)
func (s *Server) apiVersions() API {
	a := NewAPI(0, 5, s.serveAPIVersions)
	a.nonBlocking = true
	return a
}

func (s *Server) serveAPIVersions(c *Call, req *kmsg.ApiVersionsRequest) {
	resp := kmsg.NewPtrApiVersionsResponse()
	resp.ErrorCode = s.checkClient(c, req)
	if resp.ErrorCode == 0 {
		if req.Version >= 3 {
			c.setClientSoftware(req.ClientSoftwareName, req.ClientSoftwareVersion)
		}
		features := Features{FinalizedEpoch: -1}
		if s.opts.Features != nil {
			features = s.opts.Features()
		}
		s.listAPIs(resp, req, features)
		listFeatures(resp, req.Version, features)
	}
	c.Reply(resp)
}

// checkClient returns the error code for an invalid request, or 0.
func (s *Server) checkClient(c *Call, req *kmsg.ApiVersionsRequest) int16 {
	if req.Version >= 3 &&
		!(isValidSoftwareName(req.ClientSoftwareName) && isValidSoftwareName(req.ClientSoftwareVersion)) {
		return codeInvalidRequest
	}
	if req.Version < 5 || (req.ClusterID == nil && req.NodeID == -1) {
		return 0
	}
	if req.ClusterID == nil || req.NodeID == -1 {
		return codeInvalidRequest
	}
	if id := s.clusterID(); (id != "" && *req.ClusterID != id) || req.NodeID != s.opts.NodeID {
		return codeRebootstrap
	}
	return 0
}

func (s *Server) clusterID() string {
	if s.opts.ClusterID == nil {
		return ""
	}
	return s.opts.ClusterID()
}

// isValidSoftwareName reports whether a client's name or version is valid under KIP-511: letters,
// digits, dots and dashes, the last two not at the ends.
func isValidSoftwareName(name string) bool {
	for i := range len(name) {
		switch ch := name[i]; {
		case ch >= 'a' && ch <= 'z', ch >= 'A' && ch <= 'Z', ch >= '0' && ch <= '9':
		case (ch == '.' || ch == '-') && i > 0 && i < len(name)-1:
		default:
			return false
		}
	}
	return name != ""
}

// setClientSoftware stores the client's software name and version on the connection.
func (c *Call) setClientSoftware(name, version string) {
	info := *c.conn.info.Load()
	info.ClientName, info.ClientVersion = truncatedCopy(name), truncatedCopy(version)
	c.conn.info.Store(&info)
}

// truncatedCopy returns a copy of the beginning of a name, so that a connection does not retain a
// whole request.
func truncatedCopy(name string) string { return strings.Clone(name[:min(len(name), maxInternedBytes)]) }

// The APIs of these features are listed in ApiVersions only while the feature is finalized
// (enabled). Clients choose their group protocol by that list.
const (
	FeatureConsumerGroups = "group.version"
	FeatureShareGroups    = "share.version"
	FeatureStreamsGroups  = "streams.version"
)

// enablesAPI reports whether the feature that an API belongs to, if any, is finalized.
func (f Features) enablesAPI(key int16) bool {
	var name string
	switch key {
	case 68, 69:
		name = FeatureConsumerGroups
	case 71, 72:
		return f.Telemetry
	case 76, 77, 78, 79, 83, 84, 85, 86, 87, 90, 91, 92:
		name = FeatureShareGroups
	case 88, 89, 93:
		name = FeatureStreamsGroups
	default:
		return true
	}
	return slices.ContainsFunc(f.Finalized, func(f Feature) bool { return f.Name == name })
}

func (s *Server) listAPIs(resp *kmsg.ApiVersionsResponse, req *kmsg.ApiVersionsRequest, features Features) {
	isKctl := req.Version >= 3 && req.ClientSoftwareName == kctlClientName
	for _, e := range s.table.sorted {
		if e.Key >= firstKarstKey && !isKctl || !features.enablesAPI(e.Key) {
			continue
		}
		resp.ApiKeys = append(resp.ApiKeys, e.versionRange())
	}
}

func (e *apiEntry) versionRange() kmsg.ApiVersionsResponseApiKey {
	k := kmsg.NewApiVersionsResponseApiKey()
	k.ApiKey, k.MinVersion, k.MaxVersion = e.Key, e.Min, e.Max
	return k
}

// listFeatures adds the features to a response. It leaves out those that a version 3 client would
// misread: features that may be off (KIP-584 as amended by KIP-1022).
func listFeatures(resp *kmsg.ApiVersionsResponse, version int16, all Features) {
	if version < 3 {
		return
	}
	byName := func(a, b Feature) int { return cmp.Compare(a.Name, b.Name) }
	for _, f := range slices.SortedFunc(slices.Values(all.Supported), byName) {
		if f.Min == 0 && version == 3 {
			continue
		}
		k := kmsg.NewApiVersionsResponseSupportedFeature()
		k.Name, k.MinVersion, k.MaxVersion = f.Name, f.Min, f.Max
		resp.SupportedFeatures = append(resp.SupportedFeatures, k)
	}
	for _, f := range slices.SortedFunc(slices.Values(all.Finalized), byName) {
		k := kmsg.NewApiVersionsResponseFinalizedFeature()
		k.Name, k.MinVersionLevel, k.MaxVersionLevel = f.Name, f.Max, f.Max
		resp.FinalizedFeatures = append(resp.FinalizedFeatures, k)
	}
	resp.FinalizedFeaturesEpoch = all.FinalizedEpoch
}

// newVersionFallback builds the handler for ApiVersions requests that are too new. It responds in version 0 with the supported
// range of ApiVersions, so that the client retries with one of those (KIP-511).
func (s *Server) newVersionFallback() *apiEntry {
	e := *s.table.find(keyAPIVersions)
	own := e.versionRange()
	e.Serve = func(c *Call) {
		c.ReleaseBody()
		resp := kmsg.NewPtrApiVersionsResponse()
		resp.ErrorCode = codeUnsupportedVersion
		resp.ApiKeys = append(resp.ApiKeys, own)
		c.Reply(resp)
	}
	return &e
}
