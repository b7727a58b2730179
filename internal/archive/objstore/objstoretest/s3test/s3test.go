// Package s3test runs an S3 server on loopback for tests, with the fault injection of package
// objstoretest.
package s3test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/archive/objstore/provider"
	"github.com/karstlog/karst/internal/archive/objstore/s3"
	"github.com/karstlog/karst/internal/config"
)

// These constants describe the object store that the server offers.
const (
	Bucket = "acme"
	URL    = "s3://" + Bucket + "/" + prefix

	prefix                       = "karst"
	region, accessKey, secretKey = "us-east-1", "karsttest", "karsttestsecret"
)

// ErrThrottled is a Fault.Err to which the server responds with 503 SlowDown. It responds to
// objstore.ErrDenied with 403, and to any other error with 500.
var ErrThrottled = errors.New("slow down")

// Server is an S3 server with one bucket. A fault rule sees object names without the store's
// prefix, and no name for a Delete.
type Server struct {
	*objstoretest.FaultInjector
	Endpoint string
	t        testing.TB
	s3       http.Handler
	raw      *s3.Bucket
}

// Start runs gofakes3, which checks no signature, until the test ends.
func Start(t testing.TB) *Server {
	t.Helper()
	backend := s3mem.New()
	if err := backend.CreateBucket(Bucket); err != nil {
		t.Fatal(err)
	}
	s := &Server{FaultInjector: &objstoretest.FaultInjector{}, t: t, s3: gofakes3.New(backend).Server()}
	s.Endpoint = listen(t, s)
	return s
}

func listen(t testing.TB, h http.Handler) string {
	server := httptest.NewServer(h)
	t.Cleanup(func() {
		_ = server.Config.Close() // ends the requests that hang
		server.Close()
	})
	return server.URL
}

// BrokerSettings returns the options of a broker that uses this store.
func (s *Server) BrokerSettings() map[string]string { return settings(s.Endpoint) }

func settings(endpoint string) map[string]string {
	return map[string]string{
		"karst.store": URL, "karst.store.endpoint": endpoint, "karst.store.region": region,
		"karst.store.access.key": accessKey, "karst.store.secret.key": secretKey,
	}
}

// DirectClient returns a client for the test's own use: its requests meet no fault and are not
// counted. The settings in the parameter more, such as karst.store.key, override the defaults.
func (s *Server) DirectClient(more map[string]string) objstore.Store {
	s.t.Helper()
	all := settings(listen(s.t, s.s3))
	maps.Copy(all, more)
	return Open(s.t, all)
}

// SetRawObject writes an object under the prefix as it is, as another program would.
func (s *Server) SetRawObject(name string, content []byte) {
	s.t.Helper()
	if s.raw == nil {
		c, _ := config.ParseObjectStore(settings(listen(s.t, s.s3))) // these settings are always valid
		s.raw, _ = s3.New(s3.Options{Store: c, Location: config.StoreLocation{Bucket: Bucket, Path: prefix}})
		s.t.Cleanup(s.raw.CloseIdleConnections)
	}
	if err := s.raw.Put(s.t.Context(), name, objstore.BytesBody(content)); err != nil {
		s.t.Fatal(err)
	}
}

// Open returns a client of the store that the settings name.
func Open(t testing.TB, settings map[string]string) *objstore.Client {
	t.Helper()
	c, err := config.ParseObjectStore(settings)
	if err != nil {
		t.Fatal(err)
	}
	store, err := provider.Open(c, objstore.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(store.Close)
	return store
}

// ServeHTTP applies the fault rule to a request, and passes the request on to the bucket.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	request, resp := r.Clone(r.Context()), httptest.NewRecorder()
	request.Body = io.NopCloser(bytes.NewReader(body))
	err = s.Do(r.Context(), describe(r), func() int64 {
		s.s3.ServeHTTP(resp, request)
		if resp.Code >= http.StatusMultipleChoices {
			return 0
		}
		return int64(len(body) + resp.Body.Len())
	})
	switch {
	case err == nil:
		maps.Copy(w.Header(), resp.Header())
		w.WriteHeader(resp.Code)
		_, _ = w.Write(resp.Body.Bytes())
	case errors.Is(err, objstoretest.ErrResponseLost) || r.Context().Err() != nil:
		panic(http.ErrAbortHandler)
	case errors.Is(err, objstore.ErrDenied):
		writeError(w, http.StatusForbidden, "AccessDenied")
	case errors.Is(err, ErrThrottled):
		writeError(w, http.StatusServiceUnavailable, "SlowDown")
	default:
		writeError(w, http.StatusInternalServerError, "InternalError")
	}
}

func describe(r *http.Request) objstoretest.Request {
	name := strings.TrimPrefix(r.URL.Path, strings.TrimPrefix(URL, "s3:/")+"/")
	switch {
	case r.Method == http.MethodPut:
		return objstoretest.Request{Op: objstore.OpPut, Name: name}
	case r.Method != http.MethodGet:
		return objstoretest.Request{Op: objstore.OpDelete}
	case r.URL.Query().Has("list-type"):
		_, dir, _ := strings.Cut(r.URL.Query().Get("prefix"), "/")
		return objstoretest.Request{Op: objstore.OpList, Name: dir}
	}
	return objstoretest.Request{Op: objstore.OpGet, Name: name}
}

func writeError(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	_, _ = fmt.Fprintf(w, "<Error><Code>%s</Code><Message>a fault of the test</Message></Error>", code)
}
