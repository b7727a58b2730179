package s3_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/s3"
	"github.com/karstlog/karst/internal/config"
)

// cloud responds to every request itself after 50 ms, and never dials.
type cloud func(*http.Request) (status int, body string)

func (c cloud) RoundTrip(r *http.Request) (*http.Response, error) {
	time.Sleep(50 * time.Millisecond)
	w := httptest.NewRecorder()
	w.Header().Set("Last-Modified", "Thu, 24 Dec 2026 12:00:00 GMT")
	w.Header().Set("ETag", `"1"`)
	status, body := c(r)
	w.Header().Set("Content-Length", fmt.Sprint(len(body)))
	w.WriteHeader(status)
	_, _ = w.WriteString(body)
	return w.Result(), nil
}

func (c cloud) asGoogle(t *testing.T) *objstore.Client {
	store := config.ObjectStore{Endpoint: "https://storage.googleapis.com", AccessKey: "a", SecretKey: "s"}
	bucket, err := s3.New(s3.Options{Store: store, Location: config.StoreLocation{Bucket: "acme"}, Transport: c})
	must(t, err)
	return objstore.New(bucket, objstore.Options{})
}

func TestUnbatchedDeleteSendsOneRequestPerStoredObject(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var deleted atomic.Int32
		s := cloud(func(r *http.Request) (int, string) {
			switch exists := strings.HasSuffix(r.URL.Path, ".sealed.piece"); {
			case r.Method == http.MethodGet && exists:
				return http.StatusOK, "x"
			case r.Method == http.MethodGet:
				return http.StatusNotFound, "<Error><Code>NoSuchKey</Code></Error>"
			case !exists:
				t.Errorf("%s %s", r.Method, r.URL)
			}
			deleted.Add(1)
			return http.StatusNoContent, ""
		}).asGoogle(t)
		listed := make([]objstore.Object, objstore.MaxDeleteBatchSize)
		for i := range listed {
			listed[i] = objstore.Object{Name: fmt.Sprint(i, ".piece"), Encrypted: true}
		}
		must(t, errors.Join(s.DeleteListed(t.Context(), listed...), s.Delete(t.Context(), "unlisted.piece")))
		if deleted.Load() != objstore.MaxDeleteBatchSize+1 {
			t.Errorf("%d deletions", deleted.Load())
		}
	})
}

func TestThrottledRequestIsRetriedUntilTheTimeout(t *testing.T) {
	for code, status := range map[string]int{"SlowDown": 503, "ServiceUnavailable": 503, "TooManyRequests": 429} {
		synctest.Test(t, func(t *testing.T) {
			until := time.Now().Add(35 * time.Second)
			s := cloud(func(*http.Request) (int, string) {
				if time.Now().Before(until) {
					return status, "<Error><Code>" + code + "</Code></Error>"
				}
				return http.StatusOK, "x"
			}).asGoogle(t)
			if _, err := s.Get(t.Context(), "a"); !errors.Is(err, objstore.ErrThrottled) {
				t.Errorf("%s for longer than the timeout: %v", code, err)
			}
			_, err := s.Get(t.Context(), "a")
			must(t, err)
		})
	}
}
