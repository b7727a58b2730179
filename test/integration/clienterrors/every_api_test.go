package clienterrors

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/rawconn"
)

// unknownErrorCode is an error code that neither Kafka nor any table of Karst defines.
const unknownErrorCode = 999

func reasonFor(key int16) string { return fmt.Sprintf("gremlin %d is loose", key) }

// failForVictim makes an API fail for one client, through the same reply path that its real handler
// uses.
func failForVictim(api protocol.API) protocol.API {
	serve := api.Serve
	api.Serve = func(c *protocol.Call) {
		if c.ClientID() != victim {
			serve(c)
			return
		}
		code, resp := c.RecordErrorReason("", unknownErrorCode, errors.New(reasonFor(api.Key))), kmsg.ResponseForKey(api.Key)
		setError(reflect.ValueOf(resp).Elem())
		switch resp := resp.(type) {
		case *kmsg.ProduceResponse:
			failed := []protocol.ProducePartitionResult{{ErrorCode: code}}
			c.ReplyProduce(&protocol.ProduceResponse{Topics: []protocol.ProduceTopicResult{{Partitions: failed}}})
		case *kmsg.FetchResponse:
			failed := []protocol.FetchPartitionResult{{ErrorCode: code}}
			c.ReplyFetch(&protocol.FetchResponse{Topics: []protocol.FetchTopicResult{{Partitions: failed}}})
		case *kmsg.ShareFetchResponse:
			c.ReplyShareFetch(resp, nil)
		default:
			c.Reply(resp)
		}
	}
	return api
}

// setError sets the outermost error code of a response.
func setError(v reflect.Value) bool {
	if code := v.FieldByName("ErrorCode"); code.IsValid() {
		code.SetInt(unknownErrorCode)
		return true
	}
	for _, list := range v.Fields() {
		if list.Kind() != reflect.Slice || list.Type().Elem().Kind() != reflect.Struct {
			continue
		}
		if one := reflect.MakeSlice(list.Type(), 1, 1); setError(one.Index(0)) {
			list.Set(one)
			return true
		}
	}
	return false
}

type receiver struct {
	mu    sync.Mutex
	texts []string // each begins with its event
}

func (h *receiver) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	var m struct{ Event, Text string }
	body, _ := io.ReadAll(r.Body) // a broken message matches nothing
	_ = json.Unmarshal(body, &m)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.texts = append(h.texts, m.Event+": "+m.Text)
}

func (h *receiver) got(parts ...string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return anyHas(h.texts, parts...)
}

func anyHas(texts []string, parts ...string) error {
	found := slices.ContainsFunc(texts, func(text string) bool { return has(text, parts...) == nil })
	return testkit.ErrorUnless(found, "want %q in one of %.2000q", parts, texts)
}

func TestUnknownErrorOfEachAPIIsReportedEverywhere(t *testing.T) {
	testkit.SlowParallel(t)
	chat := &receiver{}
	server := httptest.NewServer(chat)
	t.Cleanup(server.Close)
	r := start(t, failForVictim, "karst.notify.url="+server.URL, "karst.notify.after.ms=0")
	tcp, err := net.Dial("tcp", r.addr)
	r.Must(err)
	defer tcp.Close()
	conn := rawconn.Conn{Conn: tcp, ClientID: victim, MaxResponseBytes: 1 << 20}

	for _, api := range protocol.APISpecs() {
		if api.Support != "serve" {
			continue
		}
		req, id, why := kmsg.RequestForKey(api.Key), "requests-failing", reasonFor(api.Key)
		if api.Key == kmsg.ApiVersions.Int16() { // the server handles it directly, and rejects an empty name
			id, why = "clients-refused", "malformed"
		}
		req.SetVersion(api.Max)
		r.forAMinute(func() { r.Must(conn.Call(req, req.ResponseKind())) })
		what, series := api.Name+" requests", `karst_findings{id="`+id+`"`
		r.Must(has(r.doctor(), id, what, why, victim))
		testkit.Await(t, func() error { return chat.got("began:", what, why, victim) })
		testkit.Await(t, func() error { return errors.Join(has(r.findings(), what, why), has(r.get("/metrics"), series)) })

		r.AdvanceWallClock(time.Minute)
		r.Must(has(r.doctor(), "[]"))
		testkit.Await(t, func() error { return chat.got("ended:", " "+what) })
		testkit.Await(t, func() error { return errors.Join(has(r.findings(), "!"+id), has(r.get("/metrics"), "!"+series)) })
		testkit.Await(t, func() error {
			events := strings.Split(r.mustKctl("events -o jsonl"), "} {")
			return errors.Join(anyHas(events, `"began"`, `"`+what, why), anyHas(events, `"ended"`, `"`+what))
		})
	}
}

// findings returns the overview's table of findings.
func (r *testCluster) findings() string { return r.get("/?format=csv&table=findings") }
