package telemetry

import (
	"encoding/json"
	"errors"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

func field(n protowire.Number, parts ...[]byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, n, protowire.BytesType), slices.Concat(parts...))
}

func gauge(name string, values ...float64) []byte {
	var points [][]byte
	for _, v := range values {
		points = append(points, field(1, protowire.AppendFixed64(protowire.AppendTag(nil, 4, protowire.Fixed64Type), math.Float64bits(v))))
	}
	return field(1, field(2, field(2, field(1, []byte(name)), field(5, points...))))
}

func subscribed(t *testing.T) *Receiver {
	im, _, err := metadata.EmptyImage().Apply(1, metadata.SetConfigs{
		Resource: metadata.Resource{Type: metadata.ResourceClientMetrics, Name: "s"},
		Set:      map[string]string{"metrics": "a.", "interval.ms": "10000", "match": "client_id=app.*"},
	})
	if err != nil {
		t.Fatal(err)
	}
	r := NewReceiver(1000)
	r.UpdateSubscriptions(im)
	return r
}

func TestAcceptValidatesAndStoresPushes(t *testing.T) {
	r, c, now := subscribed(t), Client{Instance: uuid.UUID{1}, ID: "app-1"}, time.Unix(1e9, 0)
	s, other := r.Subscription(c), r.Subscription(Client{ID: "my-app"})
	if s.Interval != 10*time.Second || len(other.Metrics) > 0 || other.Interval != defaultInterval {
		t.Fatalf("matching: %+v, other: %+v", s, other)
	}
	push := func(req PushRequest, want error) {
		t.Helper()
		req.Subscription += s.ID
		if err := r.AcceptPush(now, c, req); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
	data := slices.Concat(gauge("a.avg", 1, 2, 6), gauge("a.max", 5, 3), gauge("a.total", 1, 2, math.NaN()), gauge("unasked", 1))
	push(PushRequest{Subscription: 1}, ErrSubscriptionChanged)
	push(PushRequest{Compression: 9}, ErrUnknownCodec)
	push(PushRequest{Data: make([]byte, 1001)}, ErrTooLarge)
	push(PushRequest{Data: data[:9]}, ErrMalformed)
	push(PushRequest{Data: data, Compression: 1}, ErrMalformed)
	push(PushRequest{Data: data}, nil)
	push(PushRequest{Data: data}, ErrPushTooEarly)
	if got := r.LatestPushes(now)[0].Metrics; !slices.Equal(got, []Metric{{"a.avg", 3, 3}, {"a.max", 5, 2}, {"a.total", 3, 2}}) {
		t.Errorf("stored %v", got)
	}
	c.Principal = "User:other"
	push(PushRequest{Terminating: true}, ErrInvalidInstance)
	c.Principal = ""
	push(PushRequest{Data: data, Terminating: true}, nil)
	push(PushRequest{}, ErrInvalidInstance)
	if got := r.LatestPushes(now); len(got) > 0 {
		t.Errorf("a terminated client is listed: %v", got)
	}
}

func TestMemoryIsBoundedAndFreed(t *testing.T) {
	r, now := subscribed(t), time.Unix(1e9, 0)
	for i := range 200 {
		c := Client{Instance: uuid.UUID{1, byte(i)}, ID: "app", Software: strings.Repeat("x", maxStored/100)}
		c.Principal = strings.Repeat("u", i/40)
		if i == 40 && len(r.pushes) != 24 {
			t.Errorf("one sender holds %d pushes", len(r.pushes))
		}
		if err := r.AcceptPush(now, c, PushRequest{Subscription: r.Subscription(c).ID, Data: gauge("a.b", 1)}); err != nil {
			t.Fatal(err)
		}
	}
	if held, left := len(r.LatestPushes(now)), len(r.LatestPushes(now.Add(time.Hour))); held != 99 ||
		left != 0 || r.bytes+len(r.senders) != 0 {
		t.Errorf("%d pushes held, %d with %d bytes left after an hour", held, left, r.bytes)
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(gauge("a.total", math.MaxFloat64, math.MaxFloat64, 1))
	f.Fuzz(func(t *testing.T, data []byte) {
		list, _ := decode(data)
		if _, err := json.Marshal(list); err != nil || len(list) > maxMetrics {
			t.Errorf("%d metrics: %v", len(list), err)
		}
	})
}
