package managedkafka

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The permanent access key that the fake IAM service accepts.
const (
	AccessKey = "AKIAPERMANENT"
	SecretKey = "a/permanent+secret"
)

// IAM is a fake of Amazon MSK's IAM authentication, and of the endpoint from which a container gets
// the credentials of its role. The endpoint issues a new key for each request. Keys and sessions
// last two seconds, but an expired key is still accepted, so that tests do not fail on a slow
// machine. Use UsedNewKey to check that a client has rotated its key.
type IAM struct {
	env []string

	mu struct {
		sync.Mutex
		keys   map[string]accessKey // by id
		newest map[kmsg.Key]int     // by API: the serial number of the newest key that was used

		limit, rejected int         // see SetRateLimit
		admitted        []time.Time // the authentications of the last second
	}
}

type accessKey struct {
	secret, token string
	serial        int
}

const lifetime = 2 * time.Second

// StartIAM runs the fake until the test ends. Set Service.IAM to make a proxy require IAM
// authentication.
func StartIAM(t testing.TB) *IAM {
	iam := &IAM{}
	iam.mu.limit = math.MaxInt
	iam.mu.keys, iam.mu.newest = map[string]accessKey{AccessKey: {secret: SecretKey}}, map[kmsg.Key]int{}
	role := httptest.NewServer(http.HandlerFunc(iam.issue))
	t.Cleanup(role.Close)
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		if strings.HasPrefix(name, "AWS_") || strings.HasSuffix(strings.ToUpper(name), "_PROXY") {
			iam.env = append(iam.env, name+"=")
		}
	}
	iam.env = append(iam.env, "HOME="+t.TempDir(), "AWS_EC2_METADATA_DISABLED=true", "AWS_REGION="+region,
		"AWS_CONTAINER_CREDENTIALS_FULL_URI="+role.URL)
	return iam
}

// Env returns the environment variables that give a process the fake role. They also hide the
// machine's own AWS credentials and proxy settings.
func (iam *IAM) Env() []string { return slices.Clone(iam.env) }

// SetEnv applies the variables of Env to this process for the duration of the test.
func (iam *IAM) SetEnv(t testing.TB) *IAM {
	for _, variable := range iam.env {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
	return iam
}

// IssuedKeys returns the number of keys that have been issued to the role.
func (iam *IAM) IssuedKeys() int {
	iam.mu.Lock()
	defer iam.mu.Unlock()
	return len(iam.mu.keys) - 1
}

// SetRateLimit sets how many new connections may authenticate per second.
func (iam *IAM) SetRateLimit(n int) {
	iam.mu.Lock()
	defer iam.mu.Unlock()
	iam.mu.limit = n
}

// RateLimitedAttempts returns the number of authentication attempts that exceeded the rate limit.
func (iam *IAM) RateLimitedAttempts() int {
	iam.mu.Lock()
	defer iam.mu.Unlock()
	return iam.mu.rejected
}

func (iam *IAM) admitLocked() bool {
	iam.mu.admitted = slices.DeleteFunc(iam.mu.admitted,
		func(at time.Time) bool { return time.Since(at) >= time.Second })
	if len(iam.mu.admitted) >= iam.mu.limit {
		iam.mu.rejected++
		return false
	}
	iam.mu.admitted = append(iam.mu.admitted, time.Now())
	return true
}

// UsedNewKey returns a condition that becomes true once a request of the given API has been sent
// with a key that was issued after this call.
func (iam *IAM) UsedNewKey(request kmsg.Key) func() bool {
	before := iam.IssuedKeys()
	return func() bool {
		iam.mu.Lock()
		defer iam.mu.Unlock()
		return iam.mu.newest[request] > before
	}
}

func (iam *IAM) issue(w http.ResponseWriter, _ *http.Request) {
	iam.mu.Lock()
	n := len(iam.mu.keys)
	id, key := fmt.Sprint("ASIA", n), accessKey{fmt.Sprint("secret", n), fmt.Sprint("a/b+c =", n), n}
	iam.mu.keys[id] = key
	iam.mu.Unlock()
	_ = json.NewEncoder(w).Encode(map[string]string{ // the client reports a failure
		"AccessKeyId": id, "SecretAccessKey": key.secret, "Token": key.token,
		"Expiration": time.Now().Add(lifetime).Format(time.RFC3339Nano),
	})
}

// session is the authentication state of one connection.
type session struct {
	iam *IAM       // nil: no authentication is required
	key *accessKey // nil until the client has authenticated
}

// intercept responds to SASL requests. Until the client has authenticated, it returns a nil
// response, which closes the connection, for any other request except ApiVersions.
func (s *session) intercept(request []byte) (response []byte, done bool) {
	key := kmsg.Key(binary.BigEndian.Uint16(request))
	if s.iam == nil || key == kmsg.ApiVersions {
		return nil, false
	}
	s.iam.mu.Lock()
	defer s.iam.mu.Unlock()
	switch {
	case key == kmsg.SASLHandshake || key == kmsg.SASLAuthenticate:
		return s.authenticateLocked(key.Request(), request), true
	case s.key == nil:
		return nil, true
	}
	s.iam.mu.newest[key] = max(s.iam.mu.newest[key], s.key.serial)
	return nil, false
}

func (s *session) authenticateLocked(req kmsg.Request, frame []byte) []byte {
	r := kbin.Reader{Src: frame[2:]}
	req.SetVersion(r.Int16())
	head := slices.Clone(r.Span(4))
	r.NullableString() // the client's id
	if req.IsFlexible() {
		kmsg.SkipTags(&r)
		head = append(head, 0)
	}
	if req.ReadFrom(r.Src) != nil {
		return nil
	}
	if handshake, ok := req.(*kmsg.SASLHandshakeRequest); ok {
		resp := kmsg.SASLHandshakeResponse{Version: req.GetVersion(), SupportedMechanisms: []string{"AWS_MSK_IAM"}}
		if !slices.Contains(resp.SupportedMechanisms, handshake.Mechanism) {
			resp.ErrorCode = kerr.UnsupportedSaslMechanism.Code
		}
		return resp.AppendTo(head)
	}
	resp := kmsg.SASLAuthenticateResponse{
		Version: req.GetVersion(), SessionLifetimeMillis: lifetime.Milliseconds(),
		SASLAuthBytes: []byte(`{"version":"2020_10_22","request-id":"1"}`),
	}
	if s.key == nil && !s.iam.admitLocked() {
		resp.ErrorCode, resp.ErrorMessage = kerr.SaslAuthenticationFailed.Code, new("[1]: Too many connects")
	} else if s.key = signerOf(req.(*kmsg.SASLAuthenticateRequest).SASLAuthBytes, s.iam.mu.keys); s.key == nil {
		resp.ErrorCode, resp.ErrorMessage = kerr.SaslAuthenticationFailed.Code, new("Access denied")
	}
	return resp.AppendTo(head)
}
