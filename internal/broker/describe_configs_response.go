package broker

import (
	"encoding/binary"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol"
)

// maxDefaultsBytes limits how much of a response may describe groups and subscriptions that have no
// settings. A client can ask about any number of such names, so the cluster's size is no bound. The
// limit is enough for 20,000 groups.
const maxDefaultsBytes = 24 << 20

var errManyDefaults = fmt.Errorf("%w: the request lists too many groups or subscriptions; split it into several requests",
	errInvalidRequest)

// encodedConfigsResponse is a DescribeConfigs response whose resources are encoded one by one. As
// structs they would take four times as much memory, and tools request all topics in one call.
type encodedConfigsResponse struct {
	*kmsg.DescribeConfigsResponse // holds only the resources that have an error
	rows                          [][]byte
	scratch                       []byte
	defaults                      int // bytes of the resources that have only default settings
}

// hasOnlyDefaultConfigs reports whether a resource is described with default settings although
// nothing is stored about it.
func hasOnlyDefaultConfigs(im *metadata.Image, r metadata.Resource) bool {
	return (r.Type == metadata.ResourceGroup || r.Type == metadata.ResourceClientMetrics) && len(im.Configs(r)) == 0
}

// add encodes a resource and returns its size.
func (r *encodedConfigsResponse) add(resource kmsg.DescribeConfigsResponseResource) (size int, err error) {
	if resource.ErrorCode != 0 {
		r.Resources = append(r.Resources, resource)
	}
	one := kmsg.DescribeConfigsResponse{Version: r.Version, Resources: []kmsg.DescribeConfigsResponseResource{resource}}
	if r.scratch, err = protocol.AppendResponse(r.scratch[:0], &one); err != nil {
		return 0, err
	}
	row := r.scratch[4+4:] // after the throttle time and the count
	if r.IsFlexible() {
		row = r.scratch[4+1 : len(r.scratch)-1] // and before the tagged fields
	}
	r.rows = append(r.rows, append([]byte(nil), row...))
	return len(row), nil
}

// Failed implements protocol.EncodedResponse.
func (r *encodedConfigsResponse) Failed() kmsg.Response { return r.DescribeConfigsResponse }

// AppendTo is part of kmsg.Response.
func (r *encodedConfigsResponse) AppendTo(b []byte) []byte {
	size := 16
	for _, row := range r.rows {
		size += len(row)
	}
	b = append(b, make([]byte, size)...)[:len(b)]
	b = binary.BigEndian.AppendUint32(b, uint32(r.ThrottleMillis))
	if r.IsFlexible() {
		b = binary.AppendUvarint(b, uint64(len(r.rows))+1)
	} else {
		b = binary.BigEndian.AppendUint32(b, uint32(len(r.rows)))
	}
	for _, row := range r.rows {
		b = append(b, row...)
	}
	if r.IsFlexible() {
		b = append(b, 0)
	}
	return b
}
