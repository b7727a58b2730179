package schemaops

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// copyFixture is a source registry behind HTTP, and a destination whose writes are counted.
type copyFixture struct {
	*testing.T
	source, dest memRegistry
	// intercept sees each request to the source first, and reports whether it has responded.
	intercept func(http.ResponseWriter, *http.Request) bool
	// Each write from number failAt on fails. The one at loseAt only seems to succeed.
	writes, failAt, loseAt int
	output                 string
	err                    error // of the last run
}

func fixed(subject string, version, id int32, references ...versionKey) state.Version {
	v := state.Version{
		Subject: subject, Version: version, ID: id,
		Text: fmt.Sprintf(`{"type":"fixed","name":"F%d","size":%[1]d}`, id),
	}
	for _, r := range references {
		v.References = append(v.References, schema.Reference{Name: r.subject, Subject: r.subject, Version: r.version})
	}
	return v
}

func softDeleted(v state.Version) state.Version {
	v.Deleted = true
	return v
}

func (s memRegistry) put(versions ...state.Version) {
	for _, v := range versions {
		s.view.State.Apply(v.Record())
	}
}

// set stores a CONFIG or a MODE record.
func (s memRegistry) set(keyType, subject, value string) {
	key := fmt.Appendf(nil, `{"keytype":%q,"subject":%q}`, keyType, subject)
	s.view.State.Apply(state.Record{Key: key, Value: []byte(value)})
}

func newCopyFixture(t *testing.T) *copyFixture {
	m := &copyFixture{T: t, source: newMemRegistry(nil), dest: newMemRegistry(nil)}
	contract := fixed("contract", 1, 30)
	contract.Metadata = &state.Metadata{Properties: map[string]string{"owner": "ann"}}
	contract.RuleSet = &state.RuleSet{Domain: []state.Rule{{Name: "pii", Type: "ENCRYPT"}}}
	m.source.put(contract, fixed("orders", 2, 7), softDeleted(fixed("orders", 3, 8)), fixed("orders", 7, 9),
		fixed("orders", 8, 10), softDeleted(fixed("gone", 1, 11)), fixed("a/b c%2F?#+é", 1, 7), fixed("..", 1, 7),
		fixed("low", 1, 1, versionKey{"high", 1}), fixed("high", 1, 100001, versionKey{"orders", 2}), fixed("renamed", 1, 12),
		fixed(":.test:orders", 1, 3), fixed(":.test:refunds", 1, 7, versionKey{"orders", 1}))
	m.source.set("CONFIG", "", `{"compatibilityLevel":"FULL"}`)
	m.source.set("CONFIG", ":.__GLOBAL:", `{"compatibilityLevel":"FORWARD"}`)
	m.source.set("CONFIG", "orders", `{"compatibilityLevel":"NONE","normalize":true}`)
	m.source.set("CONFIG", "renamed", `{"alias":"orders"}`)
	m.source.set("CONFIG", "contract", `{"defaultRuleSet":{},"validateFields":false}`)
	return m
}

func (m *copyFixture) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet || r.Header.Get("Authorization") != "Bearer canary" {
		m.Errorf("the source got %s %s with %v", r.Method, r.URL, r.Header)
	}
	if m.intercept != nil && m.intercept(w, r) {
		return
	}
	a, _ := m.source.send(r.Context(), kctlmsg.SchemaRegistryRequest{Method: r.Method, URI: r.URL.RequestURI()})
	w.WriteHeader(a.Status)
	asOthers := strings.NewReplacer(`,"deleted":true`, "", `"schemaType":"AVRO",`, "")
	_, _ = asOthers.WriteString(w, string(a.Body))
}

func (m *copyFixture) send(ctx context.Context, q kctlmsg.SchemaRegistryRequest) (kctlmsg.SchemaRegistryResponse, error) {
	if strings.HasPrefix(q.URI, kctlmsg.RegistryTopicPath) {
		topic := kctlmsg.RegistryTopic{Subjects: m.dest.view.State.Counts().Subjects}
		return kctlmsg.SchemaRegistryResponse{Status: http.StatusOK, Body: state.EncodeJSON(topic)}, nil
	}
	if q.Method != http.MethodGet {
		m.writes++
		if m.failAt > 0 && m.writes >= m.failAt {
			return kctlmsg.SchemaRegistryResponse{}, errors.New("killed")
		}
		if m.writes == m.loseAt {
			return kctlmsg.SchemaRegistryResponse{Status: http.StatusOK, Body: []byte("{}")}, nil
		}
	}
	return m.dest.send(ctx, q)
}

// run runs a copy. It expects a status, and some texts among the warnings, the losses and the
// error.
func (m *copyFixture) run(want string, texts ...string) CopyStats {
	m.Helper()
	server := httptest.NewServer(m)
	defer server.Close()
	from := SourceRegistry{
		URL:        &url.URL{Scheme: "http", Host: server.Listener.Addr().String()},
		AuthHeader: http.Header{"Authorization": {"Bearer canary"}},
	}
	m.writes, m.output = 0, ""
	report := func(text string) { m.output += text + "\n" }
	ch, copied, err := NewWithTransport(m.send).PlanRegistryCopy(m.Context(), from, time.Minute, report)
	status := ops.ChangeFailed
	if err == nil {
		show := func(losses []string) { report(strings.Join(losses, "\n")) }
		status, err = ops.ChangeRunner{DryRun: want == ops.ChangePlanned, Approved: true, ShowLosses: show}.Run(m.Context(), ch)
	}
	report(fmt.Sprint(err))
	if status != want || strings.Contains(m.output, "canary") {
		m.Fatalf("%s, want %s and no secret:\n%s", status, want, m.output)
	}
	for _, text := range texts {
		if !strings.Contains(m.output, text) {
			m.Errorf("%q is not in:\n%s", text, m.output)
		}
	}
	if status != ops.ChangeDone && m.failAt+m.loseAt == 0 && m.writes > 0 {
		m.Errorf("%s after %d writes", status, m.writes)
	}
	m.err = err
	return copied
}

func (m *copyFixture) wantEqual() {
	m.Helper()
	all := state.Filter{Prefix: state.AllContexts, Deleted: true}
	if d := cmp.Diff(m.source.view.Schemas(all), m.dest.view.Schemas(all)); d != "" {
		m.Error(d)
	}
	for _, subject := range append(m.source.view.Subjects(all), "") {
		want, _ := m.source.view.Config(subject, true)
		got, _ := m.dest.view.Config(subject, true)
		want.ConfluentOnlyConfig = state.ConfluentOnlyConfig{}
		if mode, _ := m.dest.view.Mode(subject, true); !cmp.Equal(want, got) || mode != state.ModeReadWrite {
			m.Errorf("%q has %s in the mode %s, want %s", subject, state.EncodeJSON(got), mode, state.EncodeJSON(want))
		}
	}
}

func TestCopyMatchesTheSourceAndPicksUpLaterChanges(t *testing.T) {
	m := newCopyFixture(t)
	for _, status := range []string{ops.ChangePlanned, ops.ChangeDone} {
		got := m.run(status, `defaultRuleSet, so it is not copied for: "contract"`, `encryption rules: "contract"`)
		if got != (CopyStats{Subjects: 10, Versions: 13, Added: 13, Settings: 4}) || strings.Count(m.output, "\n") != 5 {
			t.Errorf("%+v\n%s", got, m.output)
		}
	}
	m.wantEqual()
	m.run(ops.ChangeUnchanged)

	m.source.put(fixed("orders", 9, 40), softDeleted(fixed("low", 1, 1, versionKey{"high", 1})),
		softDeleted(fixed("high", 1, 100001, versionKey{"orders", 2})), fixed("gone", 1, 11))
	m.source.set("CONFIG", "orders", `{"compatibilityLevel":"FORWARD"}`)
	m.run(ops.ChangeDone, `1 of "high" will be soft-deleted`, `"gone" will be undeleted`, `from "NONE" to "FORWARD"`)
	m.wantEqual()

	m.dest.put(fixed("orders", 10, 110002))
	m.run(ops.ChangeUnchanged, `are kept: version 10 of "orders"`)
}

func TestCopyResumesAfterAFailureAtAnyWrite(t *testing.T) {
	const writes = 17
	for n := 1; n <= writes; n++ {
		m := newCopyFixture(t)
		m.failAt = n
		m.run(ops.ChangeFailed, fmt.Sprintf("after %d of %d", n-1, writes))
		if n > 1 && m.dest.view.State.HighestID("") != 110001 {
			t.Errorf("after %d writes, a new schema could take an id of the source", n-1)
		}
		m.failAt = 0
		m.run(ops.ChangeDone)
		m.wantEqual()
	}
}

func TestCopyIsVerifiedByReadingItBack(t *testing.T) {
	m := newCopyFixture(t)
	m.loseAt = 3
	m.run(ops.ChangeUnconfirmed, `differ in version 1 of "contract"`)
}

func TestConflictIsRejectedBeforeTheFirstWrite(t *testing.T) {
	other := func(v state.Version) state.Version {
		v.Text = `"string"`
		return v
	}
	for want, arrange := range map[string]func(*copyFixture){
		"Id 1 already belongs":  func(m *copyFixture) { m.dest.put(other(fixed("local", 1, 1))) },
		"Id 8 already belongs":  func(m *copyFixture) { m.dest.put(softDeleted(other(fixed("local", 1, 8)))) },
		"Id 9 already belongs":  func(m *copyFixture) { m.dest.put(other(fixed("orders", 7, 9))) },
		"Id 10 already belongs": func(m *copyFixture) { m.source.put(other(fixed("twin", 1, 10))) },
		"the schema with id 55": func(m *copyFixture) { m.dest.put(fixed("orders", 7, 55)) },
		`reference "nowhere"`:   func(m *copyFixture) { m.source.put(fixed("x", 1, 2, versionKey{"nowhere", 1})) },
		`reference "x"`:         func(m *copyFixture) { m.source.put(fixed("x", 1, 2, versionKey{"x", 1})) },
		"has id 0":              func(m *copyFixture) { m.source.put(fixed("x", 1, 0)) },
		"control characters":    func(m *copyFixture) { m.source.put(fixed("x\n", 1, 2)) },
		`level "SIDEWAYS"`:      func(m *copyFixture) { m.source.set("CONFIG", "low", `{"compatibilityLevel":"SIDEWAYS"}`) },
		`"low" is an alias`:     func(m *copyFixture) { m.dest.set("CONFIG", "low", `{"alias":"x"}`) },
		"low is in READ":        func(m *copyFixture) { m.dest.set("MODE", "low", `{"mode":"READONLY"}`) },
		"conflicts, because you cannot see 1 subject": func(m *copyFixture) {
			m.dest.put(other(fixed("secret", 1, 1)))
			m.dest.view.Allowed = func(n state.Permission) bool { return n.Topic != "secret" }
		},
	} {
		m := newCopyFixture(t)
		arrange(m)
		m.run(ops.ChangeFailed, want)
	}
}

func TestCopyReadsThirdPartyRegistries(t *testing.T) {
	setQuery := func(r *http.Request, name, value string) bool {
		query := r.URL.Query()
		query.Set(name, value)
		r.URL.RawQuery = query.Encode()
		return false
	}
	var asked sync.Map
	first := func(r *http.Request, path string) bool {
		if r.URL.Path != path {
			return false
		}
		_, again := asked.LoadOrStore(path, true)
		return !again
	}
	for name, front := range map[string]func(http.ResponseWriter, *http.Request) bool{
		"pages":    func(_ http.ResponseWriter, r *http.Request) bool { return setQuery(r, "limit", "2") },
		"no pages": func(_ http.ResponseWriter, r *http.Request) bool { return setQuery(r, "offset", "0") },
		"literal prefix": func(_ http.ResponseWriter, r *http.Request) bool {
			return r.FormValue("subjectPrefix") == state.AllContexts && setQuery(r, "subjectPrefix", "none")
		},
		"contexts on demand": func(_ http.ResponseWriter, r *http.Request) bool {
			return setQuery(r, "subjectPrefix", r.FormValue("subjectPrefix"))
		},
		"busy": func(w http.ResponseWriter, r *http.Request) bool {
			switch {
			case first(r, "/config/orders"):
				w.WriteHeader(http.StatusTooManyRequests)
			case first(r, "/subjects"):
				w.WriteHeader(http.StatusServiceUnavailable)
			case first(r, "/subjects/low/versions/1"):
				w.Header().Set("Content-Length", "100")
			case first(r, "/config"):
				http.Redirect(w, r, r.RequestURI, http.StatusTemporaryRedirect)
			default:
				return false
			}
			return true
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := newCopyFixture(t)
			m.intercept = front
			m.run(ops.ChangeDone)
			m.wantEqual()
		})
	}
	if got := retryAfter(http.Header{"Retry-After": {"7"}}); got != 7*time.Second {
		t.Errorf("a pause of %v", got)
	}
}

func TestCopyFailsIfTheSourceRejectsARead(t *testing.T) {
	for _, path := range []string{"/subjects", "/config/low", "/subjects/gone/versions", "/subjects/gone/versions/1"} {
		m := newCopyFixture(t)
		m.intercept = func(w http.ResponseWriter, r *http.Request) bool {
			if r.URL.Path == path {
				http.Error(w, `{"error_code":40301,"message":"not with canary"}`, http.StatusForbidden)
			}
			return r.URL.Path == path
		}
		m.run(ops.ChangeFailed, "403 Forbidden for "+path)
		if !errors.Is(m.err, operr.ErrDenied) {
			t.Error(m.err)
		}
	}
}

func TestCredentialsAreNotSentToAnotherServer(t *testing.T) {
	other := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { t.Error(r.Header) }))
	defer other.Close()
	m := newCopyFixture(t)
	m.intercept = func(w http.ResponseWriter, r *http.Request) bool {
		http.Redirect(w, r, other.URL+"/canary", http.StatusFound)
		return true
	}
	m.run(ops.ChangeFailed, "302 Found")
}

func TestCopyWarnsOfAnEmptySource(t *testing.T) {
	m := &copyFixture{T: t, source: newMemRegistry(nil), dest: newMemRegistry(nil)}
	m.run(ops.ChangeUnchanged, "lists no subject")
}

func TestCopyWarnsOfHiddenIDsAndGlobalSettingsUntilResolved(t *testing.T) {
	for _, base := range []int32{0, 100000} {
		m := &copyFixture{T: t, source: newMemRegistry(nil), dest: newMemRegistry(nil)}
		m.source.put(fixed("a", 1, base+2), fixed("b", 1, base+2), fixed(":.test:a", 1, base+1))
		m.source.set("CONFIG", globalContext, `{"compatibilityLevel":"FULL"}`)
		m.run(ops.ChangeDone, "no schema for 1 id below", `inherit them: compatibilityLevel="FULL"`)
		m.source.put(fixed("hidden", 1, base+1))
		m.dest.set("CONFIG", globalContext, `{"compatibilityLevel":"FULL"}`)
		m.run(ops.ChangeDone)
		if strings.TrimSpace(m.output) != "<nil>" {
			t.Error(m.output)
		}
	}
}

func TestCopyFallsBackToTheNextURL(t *testing.T) {
	server := httptest.NewServer(newCopyFixture(t))
	defer server.Close()
	host, warnings := server.Listener.Addr().String(), 0
	live := SourceRegistry{URL: &url.URL{Scheme: "http", Host: host}, AuthHeader: http.Header{"Authorization": {"Bearer canary"}}}
	dead := SourceRegistry{URL: &url.URL{Scheme: "https", Host: host}, Next: &live} // the server has no TLS
	found, err := dead.read(t.Context(), time.Minute, func(string) { warnings++ })
	if err != nil || len(found.versions) != 13 || warnings != 1 {
		t.Errorf("after %d warnings: %v", warnings, err)
	}
}
