package protocol

import "github.com/twmb/franz-go/pkg/kmsg"

// ReplyShareFetch responds to a ShareFetch request with records that are sent from their files.
// records has an entry for each partition of r, in order, and replaces its Records. The call takes
// ownership of the ranges.
func (c *Call) ReplyShareFetch(r *kmsg.ShareFetchResponse, records [][]FileRange) {
	if c.throttle > 0 {
		r.ThrottleMillis = millis(c.throttle)
	}
	c.reportErrors(errorsIn(r))
	p := NewResponseBody()
	encodeShareFetch(r, records, p)
	c.respond(r, p)
}

// encodeShareFetch writes the body in versions 1 and 2, which are alike.
func encodeShareFetch(r *kmsg.ShareFetchResponse, records [][]FileRange, p *ResponseBody) {
	p.buf = appendInt32(p.buf, r.ThrottleMillis)
	p.buf = appendError(p.buf, r.ErrorCode, r.ErrorMessage)
	p.buf = appendInt32(p.buf, r.AcquisitionLockTimeoutMillis)
	p.buf = appendArrayLen(p.buf, len(r.Topics), true)
	for i := range r.Topics {
		t := &r.Topics[i]
		p.buf = appendArrayLen(append(p.buf, t.TopicID[:]...), len(t.Partitions), true)
		for j := range t.Partitions {
			encodeShareResult(&t.Partitions[j], records[0], p)
			records = records[1:]
		}
		p.buf = appendNoTags(p.buf, true)
	}
	p.buf = appendArrayLen(p.buf, len(r.NodeEndpoints), true)
	for _, e := range r.NodeEndpoints {
		p.buf = appendInt32(appendString(appendInt32(p.buf, e.NodeID), e.Host, true), e.Port)
		p.buf = appendNoTags(appendOptional(p.buf, e.Rack), true)
	}
	p.buf = appendNoTags(p.buf, true)
}

func encodeShareResult(r *kmsg.ShareFetchResponseTopicPartition, records []FileRange, p *ResponseBody) {
	p.buf = appendInt32(p.buf, r.Partition)
	p.buf = appendError(p.buf, r.ErrorCode, r.ErrorMessage)
	p.buf = appendError(p.buf, r.AcknowledgeErrorCode, r.AcknowledgeErrorMessage)
	p.buf = appendNoTags(appendInt32(appendInt32(p.buf, r.CurrentLeader.LeaderID), r.CurrentLeader.LeaderEpoch), true)
	n := 0
	for _, f := range records {
		n += f.Len()
	}
	p.buf = appendUvarint(p.buf, n+1)
	for _, f := range records {
		p.AppendFileRange(f)
	}
	p.buf = appendArrayLen(p.buf, len(r.AcquiredRecords), true)
	for _, a := range r.AcquiredRecords {
		p.buf = appendInt64(appendInt64(p.buf, a.FirstOffset), a.LastOffset)
		p.buf = appendNoTags(appendInt16(p.buf, a.DeliveryCount), true)
	}
	p.buf = appendNoTags(p.buf, true)
}

func appendError(dst []byte, code int16, message *string) []byte {
	return appendOptional(appendInt16(dst, code), message)
}

// appendOptional writes a compact string that may be null.
func appendOptional(dst []byte, s *string) []byte {
	if s == nil {
		return append(dst, 0)
	}
	return appendString(dst, *s, true)
}
