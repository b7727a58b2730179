package objstore_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var hello = objstore.BytesBody([]byte("hello"))

// An upload whose content fails, even after its last byte, leaves no object.
func TestMemoryStoreSatisfiesContract(t *testing.T) {
	objstoretest.RunContractTests(t, objstoretest.NewMemoryStore(), 1100)
}

func TestOnlyTemporaryErrorsAreRetried(t *testing.T) {
	for _, c := range []struct {
		name               string
		fault              objstoretest.Fault
		times              int32
		requests, failures int
		want               string
	}{
		{"away twice", objstoretest.Fault{Err: objstoretest.ErrUnavailable}, 2, 3, 2, "<nil>"},
		{"a lost answer", objstoretest.Fault{LoseResponse: true}, 1, 2, 1, "<nil>"},
		{"away", objstoretest.Fault{Err: objstoretest.ErrUnavailable}, 9, 3, 3, "put a.piece: the store is away"},
		{"denied", objstoretest.Fault{Err: objstore.ErrDenied}, 9, 1, 1, "put a.piece: access denied"},
		{
			"hangs",
			objstoretest.Fault{Delay: time.Hour},
			9, 3, 3,
			"put a.piece: the object store did not respond within 20s",
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			m, registry, seen := objstoretest.NewMemoryStore(), prometheus.NewRegistry(), atomic.Int32{}
			m.SetFaultFunc(func(objstoretest.Request) objstoretest.Fault {
				if seen.Add(1) > c.times {
					return objstoretest.Fault{}
				}
				return c.fault
			})
			s := objstore.New(m.Backend(), objstore.Options{Metrics: objstore.NewMetrics(registry)})
			err := s.Put(t.Context(), "a.piece", hello)
			got := fmt.Sprint(err, m.RequestCount(objstore.OpPut), sum(t, registry, "karst_store_requests_total"),
				sum(t, registry, "karst_store_errors_total"))
			if want := fmt.Sprint(c.want, " ", c.requests, c.requests, c.failures); got != want {
				t.Errorf("%s: %s; want %s", c.name, got, want)
			}
		})
	}
}

func sum(t *testing.T, r *prometheus.Registry, name string) (total int) {
	families, err := r.Gather()
	must(t, err)
	for _, f := range families {
		for _, m := range f.Metric {
			if f.GetName() == name {
				total += int(m.Counter.GetValue())
			}
		}
	}
	return total
}

// slow serves each read of a response after a second, with at most perSecond bytes.
type slow struct {
	objstore.Backend
	perSecond int
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func (s slow) Open(ctx context.Context, name string, offset, length int64) (io.ReadCloser, int64, error) {
	r, n, err := s.Backend.Open(ctx, name, offset, length)
	return io.NopCloser(readerFunc(func(p []byte) (int, error) {
		time.Sleep(time.Second)
		if ctx.Err() != nil {
			return 0, ctx.Err()
		}
		return r.Read(p[:min(len(p), s.perSecond)])
	})), n, err
}

func TestTimeoutIsExtendedByProgressButNotByATrickle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := objstoretest.NewMemoryStore()
		m.SetRawObject("a.piece", make([]byte, 4<<20))
		if _, err := objstore.New(slow{m.Backend(), 64 << 10}, objstore.Options{}).Get(t.Context(), "a.piece"); err != nil {
			t.Errorf("a download of 64 s: %v", err)
		}
		_, err := objstore.New(slow{m.Backend(), 100}, objstore.Options{}).Get(t.Context(), "a.piece")
		if err == nil || !strings.Contains(err.Error(), "did not respond") {
			t.Errorf("100 bytes a second: %v", err)
		}
	})
}

func TestStuckUploadsDelayNoReaderAndEndWithTheirContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := objstoretest.NewMemoryStore()
		m.SetRawObject("a.piece", []byte("x"))
		m.SetFault(objstoretest.Fault{Hold: make(chan struct{})}, objstore.OpPut)
		ctx, cancel := context.WithCancel(t.Context())
		var uploads sync.WaitGroup
		for range 3 * objstore.UploadSlots {
			uploads.Go(func() {
				if err := m.Put(ctx, "b.piece", hello); !errors.Is(err, context.Canceled) {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		began := time.Now()
		_, err := m.Get(ctx, "a.piece")
		must(t, err)
		if n := m.RequestCount(objstore.OpPut); n != objstore.UploadSlots {
			t.Errorf("%d uploads are in flight", n)
		}
		cancel()
		uploads.Wait()
		if time.Since(began) != 0 {
			t.Errorf("that took %v", time.Since(began))
		}
	})
}

// bodyRetainer keeps a body after its request has returned, as an HTTP transport may.
type bodyRetainer struct {
	objstore.Backend
	kept *io.Reader
}

func (k bodyRetainer) Put(_ context.Context, _ string, b objstore.Body) error {
	*k.kept = b.Open()
	return objstore.ErrDenied
}

func TestBodyIsNotReadAfterPutReturns(t *testing.T) {
	var kept io.Reader
	_ = objstore.New(bodyRetainer{kept: &kept}, objstore.Options{}).Put(t.Context(), "a.piece", hello)
	if n, err := kept.Read(make([]byte, 5)); n != 0 || err == nil {
		t.Errorf("read %d bytes, %v", n, err)
	}
}

func TestRejectedRequestsDoNotReachTheBackend(t *testing.T) {
	m, ctx := objstoretest.NewMemoryStore(), t.Context()
	reader := objstore.New(m.Backend(), objstore.Options{ReadOnly: true})
	errs := []error{reader.Put(ctx, "a.piece", hello), reader.Delete(ctx, "a.piece"), m.List(ctx, "topics", nil)}
	for _, name := range []string{"", ".", "../a", "/a", "a//b", "a/", "a/../../b", ".tmp/a"} {
		_, err := m.Get(ctx, name)
		errs = append(errs, err, m.Put(ctx, name, hello), m.Delete(ctx, "ok", name))
	}
	for i, err := range errs {
		if !errors.Is(err, objstore.ErrRejected) {
			t.Errorf("request %d: %v", i, err)
		}
	}
	if n := m.RequestCount(objstore.OpPut) + m.RequestCount(objstore.OpDelete) + m.RequestCount(objstore.OpGet); n != 0 {
		t.Errorf("%d requests", n)
	}
}

func TestCheckReportsTheFailingRequest(t *testing.T) {
	for want, rule := range map[string]map[objstore.Op]error{
		"put get list delete":                              nil,
		"put=denied get=skipped list delete":               {objstore.OpPut: objstore.ErrDenied},
		"put get=denied list delete":                       {objstore.OpGet: objstore.ErrDenied},
		"put get list=denied delete":                       {objstore.OpList: objstore.ErrDenied},
		"put get list delete=denied":                       {objstore.OpDelete: objstore.ErrDenied},
		"put=away get=skipped list=skipped delete=skipped": {objstore.OpPut: objstoretest.ErrUnavailable},
	} {
		m := objstoretest.NewMemoryStore()
		m.SetFaultFunc(func(r objstoretest.Request) objstoretest.Fault { return objstoretest.Fault{Err: rule[r.Op]} })
		var got []string
		for _, s := range m.CheckAccess(t.Context(), "broker") {
			switch {
			case s.Skipped:
				got = append(got, string(s.Op)+"=skipped")
			case s.Err != nil:
				got = append(got, string(s.Op)+"="+s.Err.Error()[strings.LastIndexByte(s.Err.Error(), ' ')+1:])
			default:
				got = append(got, string(s.Op))
			}
		}
		if left := m.ObjectNames(); strings.Join(got, " ") != want || len(left) > 0 != (rule[objstore.OpDelete] != nil) {
			t.Errorf("%v, and %v is left; want %s", got, left, want)
		}
	}
}
