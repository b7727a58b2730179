package s3_test

import (
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest/s3test"
	"github.com/karstlog/karst/internal/archive/objstore/provider"
	"github.com/karstlog/karst/internal/archive/objstore/s3"
	"github.com/karstlog/karst/internal/config"
)

// TestMain removes the AWS and proxy configuration that a client could inherit from the machine.
func TestMain(m *testing.M) {
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		if strings.HasPrefix(name, "AWS_") || strings.HasSuffix(strings.ToUpper(name), "_PROXY") {
			_ = os.Unsetenv(name)
		}
	}
	_, _ = os.Setenv("HOME", "/nonexistent"), os.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	os.Exit(m.Run())
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var hello = objstore.BytesBody([]byte("hello"))

// `make interop` runs this test on SeaweedFS.
func TestBucketKeepsTheContract(t *testing.T) {
	server := s3test.StartSeaweedFSOrFake(t)
	objstoretest.RunContractTests(t, server.DirectClient(nil), 1010)
	objstoretest.RunContractTests(t, server.DirectClient(map[string]string{
		"karst.store": s3test.URL + " 2/ü+%", "karst.store.key": strings.Repeat("01", 32),
	}), 5)
	if os.Getenv("WEED") != "" {
		err := server.DirectClient(map[string]string{"karst.store.secret.key": "wrong"}).Put(t.Context(), "a", hello)
		if !errors.Is(err, objstore.ErrRejected) || !strings.Contains(err.Error(), "secret key is incorrect") {
			t.Errorf("with a wrong secret: %v", err)
		}
	}
}

func TestRequestsAreRetriedAfterThrottlingLostResponseAndHang(t *testing.T) {
	for _, fault := range []objstoretest.Fault{{Err: s3test.ErrThrottled}, {LoseResponse: true}, {Hold: make(chan struct{})}} {
		t.Run("", func(t *testing.T) {
			t.Parallel()
			server, requests := s3test.Start(t), atomic.Int32{}
			server.SetFaultFunc(func(objstoretest.Request) objstoretest.Fault {
				if requests.Add(1)%2 == 1 {
					return fault
				}
				return objstoretest.Fault{}
			})
			store := config.ObjectStore{Endpoint: server.Endpoint, AccessKey: "a", SecretKey: "s"}
			bucket, err := s3.New(s3.Options{Store: store, Location: config.StoreLocation{Bucket: s3test.Bucket}})
			must(t, err)
			s, listed := objstore.New(bucket, objstore.Options{Timeout: 200 * time.Millisecond, Attempts: 9}), 0
			defer s.Close()
			must(t, s.Put(t.Context(), "a.piece", hello))
			got, err := s.Get(t.Context(), "a.piece")
			must(t, errors.Join(err, s.List(t.Context(), "", func(objstore.Object) error { listed++; return nil })))
			must(t, s.Delete(t.Context(), "a.piece"))
			if string(got) != "hello" || listed != 1 || requests.Load() < 8 {
				t.Errorf("%q, %d listed, %d requests", got, listed, requests.Load())
			}
		})
	}
}

// recorder responds to every request itself, and never dials.
type recorder struct {
	mu   sync.Mutex
	seen []*http.Request
	resp func(w http.ResponseWriter, r *http.Request)
}

func (rec *recorder) RoundTrip(r *http.Request) (*http.Response, error) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	rec.seen = append(rec.seen, r)
	w := httptest.NewRecorder()
	w.Header().Set("Last-Modified", "Thu, 24 Dec 2026 12:00:00 GMT")
	w.Header().Set("ETag", `"1"`)
	if rec.resp != nil {
		rec.resp(w, r)
	}
	return w.Result(), nil
}

func (rec *recorder) client(t *testing.T, store config.ObjectStore) *objstore.Client {
	bucket, err := s3.New(s3.Options{Store: store, Location: config.StoreLocation{Bucket: "acme", Path: "k"}, Transport: rec})
	must(t, err)
	return objstore.New(bucket, objstore.Options{Attempts: 1})
}

var withKeys = config.ObjectStore{AccessKey: "SETTING", SecretKey: "s"}

func TestAnUploadIsOnePlainRequestWithItsChecksum(t *testing.T) {
	store, err := config.ParseObjectStore(map[string]string{
		"karst.store.access.key": "a", "karst.store.secret.key": "s", "karst.store.region": "eu-west-1",
		"karst.store.sse": "aws:kms:alias/karst",
	})
	must(t, err)
	rec := &recorder{}
	must(t, rec.client(t, store).Put(t.Context(), "a.piece", hello))
	r := rec.seen[0]
	got := fmt.Sprint(len(rec.seen), " ", r.URL, " ", r.ContentLength)
	for _, name := range []string{"Content-Md5", "X-Amz-Content-Sha256", "X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id"} {
		got += " " + r.Header.Get(name)
	}
	const want = "1 https://acme.s3.eu-west-1.amazonaws.com/k/a.piece 5 " +
		"XUFAKrxLKna5cZ2REBfFkg== UNSIGNED-PAYLOAD alias/karst"
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestServerErrorsAreTranslated(t *testing.T) {
	rejection := func(code, more string) string { return "<Error><Code>" + code + "</Code>" + more + "</Error>" }
	for _, c := range []struct {
		status     int
		body, want string
		kind       error
	}{
		{404, rejection("NoSuchKey", ""), "no such object", objstore.ErrNotFound},
		{404, rejection("NoSuchBucket", ""), "has no bucket acme", objstore.ErrRejected},
		{404, "default backend - 404", "not as a valid S3 response", nil},
		{403, rejection("AccessDenied", ""), "access denied", objstore.ErrDenied},
		{403, rejection("InvalidObjectState", ""), "must be restored from it first", objstore.ErrColdStorage},
		{403, rejection("InvalidAccessKeyId", ""), "the access key or secret key is incorrect", objstore.ErrRejected},
		{403, rejection("RequestTimeTooSkewed", ""), "clock", objstore.ErrRejected},
		{400, rejection("AuthorizationHeaderMalformed", "<Region>eu-west-1</Region>"), "region=eu-west-1", objstore.ErrRejected},
		{503, rejection("SlowDown", ""), "SlowDown", nil},
		{200, "the whole object", "does not support range requests", objstore.ErrRejected},
	} {
		s := (&recorder{resp: func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(c.status)
			_, _ = io.WriteString(w, c.body)
		}}).client(t, withKeys)
		err := s.GetRange(t.Context(), "a.piece", 1, make([]byte, 2))
		if err == nil || !strings.Contains(err.Error(), c.want) || c.kind != nil && !errors.Is(err, c.kind) ||
			errors.Is(err, objstore.ErrNotFound) != (c.kind == objstore.ErrNotFound) {
			t.Errorf("%d %s: %v", c.status, c.body, err)
		}
	}
}

func TestHTMLListingAndRejectedDeleteAreErrors(t *testing.T) {
	body := "<html><body>welcome</body></html>"
	rec := &recorder{resp: func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, body) }}
	s := rec.client(t, withKeys)
	if err := s.List(t.Context(), "points/", nil); err == nil {
		t.Error("a web page is a listing")
	}
	body = "<DeleteResult><Error><Key>k/a.piece</Key><Code>AccessDenied</Code></Error></DeleteResult>"
	if err := s.Delete(t.Context(), "a.piece"); !errors.Is(err, objstore.ErrDenied) {
		t.Error(err)
	}
}

func TestPrivateCAMustBeConfigured(t *testing.T) {
	server := httptest.NewUnstartedServer(s3test.Start(t))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	settings := map[string]string{
		"karst.store": s3test.URL, "karst.store.endpoint": server.URL,
		"karst.store.access.key": "a", "karst.store.secret.key": "s",
	}
	err := s3test.Open(t, settings).Put(t.Context(), "a.piece", hello)
	if !errors.Is(err, objstore.ErrRejected) || !strings.Contains(err.Error(), "karst.store.ca") {
		t.Error(err)
	}
	authority := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	settings["karst.store.ca"] = write(t, string(authority))
	must(t, s3test.Open(t, settings).Put(t.Context(), "a.piece", hello))
}

func TestKeysComeFromTheSettingOrItsFile(t *testing.T) {
	key, where := strings.Repeat("01", 32), "file://"+t.TempDir()
	from := func(value string) (*objstore.Client, error) {
		return provider.OpenReadOnly(where, map[string]string{"karst.store.key": value}, nil)
	}
	must(t, s3test.Open(t, map[string]string{"karst.store": where, "karst.store.key": key}).Put(t.Context(), "a.b", hello))
	utf16 := "\xff\xfe" + strings.Join(strings.Split(key+"\r\n", ""), "\x00") + "\x00"
	for _, value := range []string{
		key, "\ufeff" + key, write(t, key+"\n"), write(t, "\ufeff"+key+"\r\n"), write(t, utf16),
	} {
		s, err := from(value)
		must(t, err)
		if got, err := s.Get(t.Context(), "a.b"); string(got) != "hello" || s.Delete(t.Context(), "a.b") == nil {
			t.Errorf("%s: %q, %v; or the store can be changed", value, got, err)
		}
	}
	for _, value := range []string{"hunter2", "/hunter2/missing", write(t, "hunter2"), write(t, ""), key + ",hunter2"} {
		if _, err := from(value); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v", value, err)
		}
	}
}

func write(t *testing.T, text string) string {
	file := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(file, []byte(text), 0o600))
	return file
}

// No request of this test leaves the process: the recorder fakes every service.
func TestCredentialsComeOnlyFromConfiguredSources(t *testing.T) {
	const ofRole = `"AccessKeyId":"ROLE","SecretAccessKey":"s","Token":"t","Expiration":"2999-01-01T00:00:00Z"`
	resp := func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Host, "sts.") {
			_, _ = io.WriteString(w, `<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/">`+
				`<AssumeRoleWithWebIdentityResult><Credentials>`+
				`<AccessKeyId>WEB</AccessKeyId><SecretAccessKey>s</SecretAccessKey>`+
				`</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`)
		} else if strings.HasSuffix(r.URL.Path, "/karst") {
			_, _ = io.WriteString(w, `{"Code":"Success",`+ofRole+`}`)
		} else if !strings.HasSuffix(r.URL.Path, ".piece") {
			_, _ = io.WriteString(w, "karst")
		}
	}
	role, err := config.ParseObjectStore(map[string]string{"karst.store.credentials": "role"})
	must(t, err)
	variables := "AWS_ACCESS_KEY_ID=VARIABLE AWS_SECRET_ACCESS_KEY=s"
	web := "AWS_ROLE_ARN=karst AWS_WEB_IDENTITY_TOKEN_FILE=" + write(t, "token")
	shared := "AWS_SHARED_CREDENTIALS_FILE=" + write(t, "[default]\naws_access_key_id=FILE\naws_secret_access_key=s\n")
	for _, c := range []struct {
		name     string
		store    config.ObjectStore
		env      string
		want     string
		requests int
	}{
		{"settings first", withKeys, variables, "=SETTING/", 1},
		{"variables", config.ObjectStore{}, variables + " " + shared, "=VARIABLE/", 1},
		{"the shared file", config.ObjectStore{}, shared, "=FILE/", 1},
		{"a broken file", config.ObjectStore{}, "AWS_SHARED_CREDENTIALS_FILE=" + write(t, "hunter2"), "cannot be read", 0},
		{"static asks no service", config.ObjectStore{}, web + " AWS_EC2_METADATA_DISABLED=", "no credentials", 0},
		{"the instance is forbidden", role, "", "AWS_EC2_METADATA_DISABLED", 0},
		{"web identity", role, web, "=WEB/", 2},
		{"a container", role, "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/karst", "=ROLE/", 2},
		{"the instance", role, "AWS_EC2_METADATA_DISABLED=", "=ROLE/", 4},
	} {
		t.Run(c.name, func(t *testing.T) {
			for variable := range strings.FieldsSeq(c.env) {
				name, value, _ := strings.Cut(variable, "=")
				t.Setenv(name, value)
			}
			rec := &recorder{resp: resp}
			err := rec.client(t, c.store).Put(t.Context(), "a.piece", hello)
			got := fmt.Sprint(err)
			if err == nil {
				got = rec.seen[len(rec.seen)-1].Header.Get("Authorization")
			}
			if !strings.Contains(got, c.want) || strings.Contains(got, "hunter2") || len(rec.seen) != c.requests {
				t.Errorf("%s after %d requests; want %s after %d", got, len(rec.seen), c.want, c.requests)
			}
		})
	}
}
