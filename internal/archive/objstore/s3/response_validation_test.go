package s3_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/config"
)

func TestSuccessStatusRequiresAValidS3Response(t *testing.T) {
	const (
		failure = `<?xml version="1.0"?>` + "\n<Error><Code>InternalError</Code></Error>"
		page    = "<html><body>Log in</body></html>"
		md5     = `"5d41402abc4b2a76b9719d911017c592"`
		notS3   = "not a valid S3 response"
	)
	for _, c := range []struct {
		op               objstore.Op
		etag, body, want string
	}{
		{objstore.OpPut, md5, "", "<nil>"},
		{objstore.OpPut, `"of-a-kms-key"`, "\n", "<nil>"},
		{objstore.OpPut, md5, "<PutObjectResult/>", "<nil>"},
		{objstore.OpPut, "", failure, "InternalError"},
		{objstore.OpPut, md5, "  " + failure, "InternalError"},
		{objstore.OpPut, md5, "<Error><Code>Inter", "put a.piece"},
		{objstore.OpPut, "", "", notS3},
		{objstore.OpPut, `"1"`, page, notS3},
		{objstore.OpPut, `W/"1"`, `{"error":"no backend"}`, notS3},
		{objstore.OpDelete, "", "<DeleteResult/>", "<nil>"},
		{objstore.OpDelete, "", failure, "InternalError"},
		{objstore.OpDelete, "", page, notS3},
		{objstore.OpDelete, "", "", notS3},
		{objstore.OpGet, md5, "hello", "<nil>"},
		{objstore.OpGet, "", failure, notS3},
		{objstore.OpGet, `"1"`, page, notS3},
	} {
		s := (&recorder{resp: func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("ETag", c.etag)
			w.Header().Set("Content-Length", fmt.Sprint(len(c.body)))
			_, _ = io.WriteString(w, c.body)
		}}).client(t, withKeys)
		var err error
		switch c.op {
		case objstore.OpPut:
			err = s.Put(t.Context(), "a.piece", hello)
		case objstore.OpDelete:
			err = s.Delete(t.Context(), "a.piece")
		default:
			_, err = s.Get(t.Context(), "a.piece")
		}
		if !strings.Contains(fmt.Sprint(err), c.want) || errors.Is(err, objstore.ErrRejected) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

// If the endpoint's host name contains the bucket, the server treats the bucket in the path as the
// name of an object.
func TestNoSuchKeyOnListingReportsWrongEndpoint(t *testing.T) {
	s := (&recorder{resp: func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusNotFound)
		_, _ = io.WriteString(w, "<Error><Code>NoSuchKey</Code></Error>")
	}}).client(t, withKeys)
	err := s.List(t.Context(), "checks/", func(objstore.Object) error { return nil })
	if errors.Is(err, objstore.ErrNotFound) || !strings.Contains(fmt.Sprint(err), "must not contain the bucket name") {
		t.Error(err)
	}
}

// No request of this test leaves the process: the recorder fakes both services.
func TestValidCredentialsAreKeptAfterAFailedRefresh(t *testing.T) {
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1:1/role")
	for _, status := range []int{http.StatusInternalServerError, http.StatusOK} {
		synctest.Test(t, func(t *testing.T) {
			key, renewals := "FIRST", 0
			rec := &recorder{resp: func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path != "/role" {
					return
				}
				renewals++
				if key == "" {
					w.WriteHeader(status)
				}
				_, _ = fmt.Fprintf(w, `{"AccessKeyId":%q,"SecretAccessKey":"s","Expiration":%q}`,
					key, time.Now().Add(time.Hour).Format(time.RFC3339))
			}}
			s := rec.client(t, config.ObjectStore{Role: true})
			expect := func(after time.Duration, want string, wantRenewals int) {
				t.Helper()
				time.Sleep(after)
				got := fmt.Sprint(s.Put(t.Context(), "a.piece", hello))
				got += rec.seen[len(rec.seen)-1].Header.Get("Authorization")
				if !strings.Contains(got, want) || renewals != wantRenewals {
					t.Errorf("%s after %d renewals, want %s after %d", got, renewals, want, wantRenewals)
				}
			}
			expect(0, "=FIRST/", 1)
			key = ""
			expect(50*time.Minute, "=FIRST/", 2)
			expect(time.Second, "=FIRST/", 2)
			key = "SECOND"
			expect(time.Minute, "=SECOND/", 3)
			key = ""
			expect(time.Hour-2*time.Second, "=SECOND/", 4)
			expect(3*time.Second, "cannot get credentials for the IAM role", 5)
		})
	}
}
