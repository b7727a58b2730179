package protocol

import (
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// API describes how a server handles one API key. The server accepts this range of versions, and
// lists exactly that range in its ApiVersions response.
type API struct {
	Key, Min, Max int16

	// Serve runs on the connection's reading goroutine, and the next request starts when it
	// returns. It may respond to the call before it returns or later; see Call. A Serve that waits
	// delays only the requests behind it: earlier responses are written before it is called, unless
	// nonBlocking is set.
	Serve func(*Call)

	// Observe, if set, is called with each decoded request and its response, just before Reply
	// sends the response. It must not block.
	Observe func(*Call, kmsg.Request, kmsg.Response)

	// MaxBodyBytes is the largest body that is decoded. 0 means 4 MiB, which is plenty unless a
	// request carries opaque client data. A larger one closes the connection.
	MaxBodyBytes int

	// nonBlocking delays completed responses until Serve returns, so that several share one write.
	// Set it only for handlers that never block.
	nonBlocking bool

	sequential bool // see Sequential
}

// Sequential returns a copy of the API whose requests start only after the connection's earlier
// requests have been responded to, as all requests do in Kafka. It is for requests that read
// offsets: behind a waiting fetch or commit, they would otherwise report older offsets than the
// preceding response.
func (a API) Sequential() API {
	a.sequential = true
	return a
}

// NewAPI returns the API for a request type whose body kmsg decodes. The decoded request does not
// reference the frame and may be kept.
func NewAPI[R kmsg.Request](minVersion, maxVersion int16, serve func(*Call, R)) API {
	var zero R
	key := zero.Key()
	return NewCustomAPI(key, minVersion, maxVersion, func() R {
		req, ok := kmsg.RequestForKey(key).(R)
		if !ok {
			panic(fmt.Sprintf("protocol: kmsg has no request for key %d", key))
		}
		return req
	}, serve)
}

// NewCustomAPI is NewAPI for requests that kmsg does not know: newRequest makes an empty one.
func NewCustomAPI[R kmsg.Request](key, minVersion, maxVersion int16, newRequest func() R, serve func(*Call, R)) API {
	return API{Key: key, Min: minVersion, Max: maxVersion, Serve: func(c *Call) {
		req := newRequest()
		if err := c.decode(req); err != nil {
			c.CloseWithError(err)
			return
		}
		c.request = req
		serve(c, req)
	}}
}

// apiEntry is an API in the server's table, with values that are computed once.
type apiEntry struct {
	API
	name     string
	shapes   []string // the request body's layout by version (see request_limits.go); nil if unknown
	flexible int16    // first version whose header has tags
	metrics  *apiMetrics
}

// apiTable finds an API by its key. Kafka's keys are below 128 and index an array. Karst's own keys
// are in a short list.
type apiTable struct {
	low       [128]*apiEntry
	karstAPIs []*apiEntry // keys of 10000 and more, by key
	sorted    []*apiEntry // all, by key, with ApiVersions
}

var kafkaSpelling = strings.NewReplacer(
	"ID", "Id", "ACL", "Acl", "SASL", "Sasl", "SCRAM", "Scram", "PartitionAssignments", "PartitionReassignments")

// KafkaAPIName turns kmsg's name of an API, which Karst's own metrics use, into Apache Kafka's.
func KafkaAPIName(api string) string { return kafkaSpelling.Replace(api) }

// firstKarstKey is the first of Karst's own API keys, which Apache Kafka will never use.
// ApiVersions lists them only to kctl.
const firstKarstKey = 10000

func newTable(apis []API) (*apiTable, error) {
	t := &apiTable{}
	for _, a := range apis {
		e := &apiEntry{API: a, name: kmsg.NameForKey(a.Key), flexible: a.firstFlexibleVersion()}
		e.shapes = requestLayoutsOf(a.Key, a.Max)
		if err := t.add(e); err != nil {
			return nil, err
		}
	}
	slices.SortFunc(t.sorted, func(a, b *apiEntry) int { return int(a.Key) - int(b.Key) })
	return t, nil
}

func (t *apiTable) add(e *apiEntry) error {
	switch {
	case e.Key < 0 || e.Min < 0 || e.Max < e.Min || e.Serve == nil:
		return fmt.Errorf("internal error: API key %d has no handler, or an invalid key or version range (%d-%d)",
			e.Key, e.Min, e.Max)
	case t.find(e.Key) != nil:
		return fmt.Errorf("internal error: API key %d is registered twice", e.Key)
	case int(e.Key) < len(t.low):
		t.low[e.Key] = e
	case e.Key >= firstKarstKey:
		t.karstAPIs = append(t.karstAPIs, e)
		if e.name == "" || e.name == "Unknown" {
			e.name = fmt.Sprintf("Private%d", e.Key)
		}
	default:
		return fmt.Errorf("internal error: API key %d is neither a Kafka API nor an internal Karst API", e.Key)
	}
	t.sorted = append(t.sorted, e)
	return nil
}

// find returns nil for a key that is not served.
func (t *apiTable) find(key int16) *apiEntry {
	if key >= 0 && int(key) < len(t.low) {
		return t.low[key]
	}
	for _, e := range t.karstAPIs {
		if e.Key == key {
			return e
		}
	}
	return nil
}

// firstFlexibleVersion returns the first version with tagged fields (KIP-482), according to kmsg.
// Karst's own APIs always have them.
func (a API) firstFlexibleVersion() int16 {
	req := kmsg.RequestForKey(a.Key)
	if req == nil {
		return 0
	}
	for v := int16(0); v <= a.Max; v++ {
		req.SetVersion(v)
		if req.IsFlexible() {
			return v
		}
	}
	return a.Max + 1
}
