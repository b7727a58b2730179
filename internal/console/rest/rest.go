// Package rest serves records over HTTP: Karst's stateless /v1 API, and the produce calls of
// Confluent's REST Proxy. docs/http.md describes both.
//
// Records are produced and fetched with Kafka requests that are sent as the user, through package
// userconn, so ACLs, quotas, validation and the audit log apply as on any listener. The requests
// use plain connections and not a client library: its producer would put the records of different
// callers into one batch, so that they fail together, and its consumer reads ahead into memory that
// no budget counts.
//
// A cursor holds the topic's id, and each partition's offset and leader epoch. So any broker can
// continue from it, and detects records that were deleted, lost or replaced. A waiting read first
// reads only the length of a response and then reserves memory for the rest, so a thousand idle or
// stalled streams hold almost no records.
package rest

import (
	"context"
	_ "embed"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/audit"
	"github.com/karstlog/karst/internal/util/fairshare"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/errorstats"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	// MaxConcurrentReads is the most reads and streams that a broker serves at a time, apart from
	// the reserve of package fairshare.
	MaxConcurrentReads = 1000

	clientID = "karst-http"
	// stopGrace lets the requests in flight finish at shutdown. Reads and streams end immediately.
	stopGrace = 500 * time.Millisecond
)

// Options names the parts of a broker that the API uses.
type Options struct {
	ID metadata.BrokerID
	// Dial connects to a broker as a user.
	Dial   func(ctx context.Context, who protocol.Identity, to metadata.BrokerID) (net.Conn, error)
	Image  func() *metadata.Image
	Layers func(im *metadata.Image, topic string) config.Layers
	// Security returns the security metadata, with every change that this broker has acknowledged.
	// The metadata from Image may be older.
	Security   func() *metadata.Security
	Decide     func(acl.Request) acl.Decision
	Audit      *audit.Logger        // nil: none
	ErrorStats *errorstats.Counters // nil: none
	Memory     *memory.Budget
	Readers    int // at most MaxConcurrentReads
	// Schemas serves a call to the schema registry, with the permissions of a user.
	Schemas func(context.Context, User, kctlmsg.SchemaRegistryRequest) kctlmsg.SchemaRegistryResponse
}

// User identifies the sender of a request.
type User struct {
	Principal string
	Groups    []string
	Host      netip.Addr
	Revoked   func() error // fails once the credentials are revoked; nil if security is off
}

// Service is the API of one broker. While it is unused, it has no timer and no connection.
type Service struct {
	o Options

	conns     idlePool[brokerConnKey, *brokerConn]
	producers idlePool[struct{}, *producer]
	throttles throttles
	buffers   sync.Pool // of *[]byte, for fetch responses

	readers fairshare.Slots
	keyless atomic.Uint32 // counts writes, to choose the partition of records without a key
	// keyed partitions by Java's murmur2 hash. It is used only for records with a key, for which it
	// keeps no state.
	keyed kgo.TopicPartitioner

	stopping context.Context
	stop     context.CancelFunc
	admitMu  sync.Mutex // serializes new calls with stop
	calls    sync.WaitGroup
}

// New returns the service. It starts no goroutine and opens no connection.
func New(o Options) *Service {
	s := &Service{o: o, keyed: kgo.StickyKeyPartitioner(nil).ForTopic("")}
	s.readers.Limit = o.Readers
	s.conns.close, s.producers.close = (*brokerConn).drop, func(*producer) {}
	s.buffers.New = func() any { return new([]byte) }
	s.stopping, s.stop = context.WithCancel(context.Background())
	return s
}

// Run waits until ctx ends. It then ends all requests, and closes what they have left open.
func (s *Service) Run(ctx context.Context) error {
	<-ctx.Done()
	s.admitMu.Lock()
	s.stop()
	s.admitMu.Unlock()
	s.calls.Wait()
	s.conns.clear()
	s.producers.clear()
	return nil
}

// ActiveReads is the number of reads and streams in progress.
func (s *Service) ActiveReads() int { return s.readers.InUse() }

// route is one endpoint of the API. In its path, a segment in braces is a wildcard.
type route struct {
	method, path string
	params       string // the allowed query parameters; the REST Proxy's calls ignore the query
	serve        func(*call) error
}

func routes() []route {
	return []route{
		{"POST", "/v1/topics/{topic}/records", "key partition header key_schema value_schema message input", (*call).produce},
		{"GET", "/v1/topics/{topic}/records", "start cursor group partitions max wait isolation decode", (*call).read},
		{"PUT", "/v1/groups/{group}/offsets", "", (*call).commit},
		{"GET", "/v1/topics", "", (*call).listTopics},
		{"GET", "/v1/topics/{topic}", "isolation", (*call).describeTopic},
		{"GET", "/v1/openapi.json", "", func(c *call) error { return c.reply(http.StatusOK, []byte(openAPI)) }},

		{"POST", "/topics/{topic}", "", (*call).produceV2},
		{"POST", "/topics/{topic}/partitions/{partition}", "", (*call).produceV2},
		{"GET", "/topics", "", (*call).listTopicsV2},
		{"POST", "/v3/clusters/{cluster}/topics/{topic}/records", "", (*call).produceV3},
		{"GET", "/v3/clusters", "", (*call).listClusters},
	}
}

// RoutePatterns lists the routes as "METHOD PATH", for tests that must cover all of them.
func RoutePatterns() (all []string) {
	for _, rt := range routes() {
		all = append(all, rt.method+" "+rt.path)
	}
	return all
}

//go:embed openapi.json
var openAPI string

// IsV1 reports whether a request is for the /v1 API, and not for the REST Proxy's paths.
func IsV1(r *http.Request) bool { return strings.HasPrefix(r.URL.Path+"/", "/v1/") }

// Serve responds to an authenticated request.
func (s *Service) Serve(w http.ResponseWriter, r *http.Request, who User) {
	if !s.beginRequest() {
		fail(w, r, errStopping)
		return
	}
	defer s.calls.Done()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(s.stopping, func() { time.AfterFunc(stopGrace, cancel) })()
	c := &call{s: s, w: w, r: r, ctx: ctx, user: who, began: time.Now()}
	if err := c.dispatch(); err != nil && !c.statusSent {
		c.countError(err)
		fail(w, r, err)
	}
}

func (s *Service) beginRequest() bool {
	s.admitMu.Lock()
	defer s.admitMu.Unlock()
	if s.stopping.Err() != nil {
		return false
	}
	s.calls.Add(1)
	return true
}

// dispatch routes on the escaped path. http.ServeMux would redirect a group that is called "..".
func (c *call) dispatch() error {
	path := strings.TrimSuffix(c.r.URL.EscapedPath(), "/")
	if strings.HasPrefix(path, "/kafka/v3/") {
		path = strings.TrimPrefix(path, "/kafka")
	}
	segments := strings.Split(path, "/")
	var allowed []string
	for _, rt := range routes() {
		if !match(c.r, rt.path, segments) {
			continue
		}
		if rt.method != c.r.Method {
			allowed = append(allowed, rt.method)
			continue
		}
		c.routed = true
		if err := c.parseQuery(rt.params); err != nil {
			return err
		}
		return rt.serve(c)
	}
	switch {
	case allowed != nil:
		c.w.Header().Set("Allow", strings.Join(allowed, ", "))
		return apiErrorf(http.StatusMethodNotAllowed, "method not allowed; this path accepts %s", strings.Join(allowed, " or "))
	case strings.HasPrefix(path+"/", "/consumers/"):
		return apiErrorf(http.StatusNotImplemented,
			"Karst does not support consumer instances; read records with GET /v1/topics/TOPIC/records (see /v1/openapi.json)")
	}
	return apiErrorf(http.StatusNotFound, "unknown path; see /v1/openapi.json for the API reference")
}

// match sets the path values of a request whose segments fit the pattern.
func match(r *http.Request, pattern string, segments []string) bool {
	if strings.Count(pattern, "/") != len(segments)-1 {
		return false
	}
	for part := range strings.SplitSeq(pattern, "/") {
		name, isValue := strings.CutPrefix(part, "{")
		if value, err := url.PathUnescape(segments[0]); isValue && err == nil && value != "" {
			r.SetPathValue(strings.TrimSuffix(name, "}"), value)
		} else if part != segments[0] {
			return false
		}
		segments = segments[1:]
	}
	return true
}

// nonEmptyParams are the parameters that must not be empty. An empty value usually comes from an
// unset variable in a script, and the default would then select more, or check less, than the
// client wants. An empty cursor is allowed, because that is how a read loop begins.
var nonEmptyParams = []string{"key_schema", "value_schema", "partitions", "isolation", "group"}

// parseQuery parses the query and rejects unknown parameters. Otherwise a mistyped value_schema
// would store plain JSON in place of encoded records.
func (c *call) parseQuery(known string) (err error) {
	if !IsV1(c.r) {
		return nil
	}
	if c.query, err = url.ParseQuery(c.r.URL.RawQuery); err != nil {
		return invalid("invalid query string: %v", err)
	}
	for name, values := range c.query {
		if !slices.Contains(strings.Fields(known), name) {
			return invalid("unknown parameter %q; this endpoint accepts [%s]", name, known)
		}
		if len(values) > 1 && name != "header" {
			return invalid("%s is specified more than once", name)
		}
		if values[0] == "" && slices.Contains(nonEmptyParams, name) {
			return invalid("%s is empty; specify a value or omit the parameter", name)
		}
	}
	return nil
}
