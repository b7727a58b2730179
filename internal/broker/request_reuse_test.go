package broker

import (
	"encoding/json"
	"regexp"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
	"pgregory.net/rapid"

	"github.com/karstlog/karst/internal/testkit/reuse"
)

// The handlers of Produce and Fetch copy a request into pooled state, and build the response from
// it.

func TestPooledProduceLeaksNoState(t *testing.T) {
	r := newTestBroker(t, brokerOptions{})
	r.topic("t", 2, nil)
	r.topic("stamped", 1, map[string]string{"message.timestamp.type": "LogAppendTime"})
	c, records := r.dial(), plainBatch(t, 2)
	parts := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) part {
		topic := rapid.SampledFrom([]string{"t", "stamped", "missing"}).Draw(t, "topic")
		return part{topic, rapid.Int32Range(0, 2).Draw(t, "partition"), reuse.MaybeCorrupt(t, records)}
	}), 0, 4)
	reuse.CheckDecoder(t, func(t *rapid.T) kmsg.Request {
		acks := rapid.SampledFrom([]int16{1, -1, 5}).Draw(t, "acks")
		return produceReq(rapid.Int16Range(3, 12).Draw(t, "version"), acks, parts.Draw(t, "parts")...)
	}, c.jsonRequester)
}

func TestPooledFetchLeaksNoState(t *testing.T) {
	r := newTestBroker(t, brokerOptions{})
	r.topic("t", 3, nil)
	c := r.dial()
	for _, partition := range []int32{0, 0, 1} {
		c.put("t", partition, 1)
	}
	parts := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) from {
		return from{
			rapid.SampledFrom([]string{"t", "t", "missing"}).Draw(t, "topic"), rapid.Int32Range(0, 3).Draw(t, "partition"),
			rapid.Int64Range(0, 3).Draw(t, "offset"), rapid.Int32Range(0, 100).Draw(t, "bytes"),
		}
	}), 0, 4)
	reuse.CheckDecoder(t, func(t *rapid.T) kmsg.Request {
		req := fetchReq(12-rapid.Int16Range(0, 12).Draw(t, "older versions"), 0, 0, parts.Draw(t, "parts")...)
		req.IsolationLevel = rapid.Int8Range(0, 1).Draw(t, "isolation")
		req.SessionEpoch = rapid.Int32Range(-1, 1).Draw(t, "session epoch")
		req.MaxBytes = rapid.Int32Range(0, 999).Draw(t, "bytes")
		return req
	}, c.jsonRequester)
}

// jsonRequester returns a function that sends a request and returns the response as JSON, in which
// a null list differs from an empty one.
func (c *client) jsonRequester() func(kmsg.Request) (string, error) {
	reuse.EmptySyncPools()
	return func(req kmsg.Request) (string, error) {
		text, err := json.Marshal(c.ask(req))
		return neverRepeated.ReplaceAllString(string(text), ""), err
	}
}

var neverRepeated = regexp.MustCompile(`"BaseOffset":\d+|"SessionID":-?[1-9]\d*`)
