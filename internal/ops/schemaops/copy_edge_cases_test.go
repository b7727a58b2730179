package schemaops

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/registry/state"
)

func fixtureWith(t *testing.T, versions ...state.Version) *copyFixture {
	m := &copyFixture{T: t, source: newMemRegistry(nil), dest: newMemRegistry(nil)}
	m.source.put(versions...)
	return m
}

// wantNextID registers a new schema as an application does.
func (m *copyFixture) wantNextID(at memRegistry, subject string, want int32) {
	m.Helper()
	v := state.Version{Subject: subject, Schema: fixed("", 0, want).Schema}
	if got, err := NewWithTransport(at.send).Register(m.Context(), v, false); err != nil || got.ID != want {
		m.Errorf("%s gets the id %d, want %d: %v", subject, got.ID, want, err)
	}
}

func TestBothRegistriesAssignDistinctIDsAfterACopy(t *testing.T) {
	m := fixtureWith(t, fixed("stock", 1, 1), fixed("pay", 1, 2), fixed(":.test:pay", 1, 1))
	m.run(ops.ChangeDone)
	m.run(ops.ChangeUnchanged)
	m.wantNextID(m.dest, "moved", 10003)
	m.wantNextID(m.dest, ":.test:moved", 10002)
	m.wantNextID(m.source, "stayed", 3)
	if got := m.run(ops.ChangeDone); got.Added != 1 || strings.TrimSpace(m.output) != "<nil>" {
		t.Errorf("%+v: %s", got, m.output)
	}
	m.wantNextID(m.dest, "later", 10004)

	// An application migrates back with its schemas, and the source assigns its next ids above
	// them.
	m.source.put(fixed("moved", 1, 10003), fixed("later", 1, 10004))
	m.run(ops.ChangeDone)
	m.run(ops.ChangeUnchanged)
	m.wantNextID(m.dest, "last", 20005)
}

func TestIDGapBeginsAboveIDsThatTheSourceDoesNotList(t *testing.T) {
	for reportsMaxID, next := range map[bool]int32{true: 20002, false: 10002} {
		m := fixtureWith(t, fixed("a", 1, 1))
		m.source.view.State.Apply(m.source.view.State.SkipIDs(10000)...)
		if !reportsMaxID {
			m.respondWith(map[string]string{"/schemas/ids/1": noSubject})
		}
		m.run(ops.ChangeDone)
		m.wantNextID(m.dest, "b", next)
	}
}

func TestCopyReservesTheIDGapInANonEmptyRegistry(t *testing.T) {
	m := fixtureWith(t, softDeleted(fixed("a", 1, 1)))
	m.dest.put(fixed("a", 1, 1), fixed("own", 1, 2))
	m.loseAt = 1 // like a broker that does not support the id gap
	m.run(ops.ChangeDone, "finish the upgrade",
		`do not register new schemas in the source registry, because it may assign ids that these versions already use in this cluster: version 1 of "own"`)
	m.loseAt = 0
	m.dest.set("MODE", "own", `{"mode":"READONLY"}`)
	m.run(ops.ChangeDone)
	m.run(ops.ChangeUnchanged)
	m.wantNextID(m.dest, "b", 10002)
}

const (
	noSubject = `{"error_code":40401,"message":"no subject"}`
	noVersion = `{"error_code":40402,"message":"no version"}`
)

// respondWith replaces the source's responses for some paths.
func (m *copyFixture) respondWith(bodies map[string]string) {
	m.intercept = func(w http.ResponseWriter, r *http.Request) bool {
		body, ok := bodies[r.URL.Path]
		if strings.Contains(body, "error_code") {
			w.WriteHeader(http.StatusNotFound)
		}
		if ok {
			_, _ = fmt.Fprint(w, body)
		}
		return ok
	}
}

func TestUnreadableSubjectIsReportedAndSkipped(t *testing.T) {
	for name, arrange := range map[string]func(*copyFixture){
		"Karapace": func(m *copyFixture) { m.respondWith(map[string]string{"/subjects": `["a","odd"]`}) },
		"Apicurio": func(m *copyFixture) {
			m.source.put(softDeleted(fixed("odd", 1, 2)))
			m.respondWith(map[string]string{"/subjects/odd/versions/1": noVersion})
		},
		"Apicurio with one list of versions": func(m *copyFixture) {
			m.source.put(softDeleted(fixed("odd", 1, 2)))
			m.respondWith(map[string]string{"/subjects/odd/versions": "[1]", "/subjects/odd/versions/1": noVersion})
		},
		"Confluent": func(m *copyFixture) {
			m.source.put(softDeleted(fixed("odd", 1, 2, versionKey{"purged", 1})),
				softDeleted(fixed("b", 1, 3, versionKey{"odd", 1})))
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := fixtureWith(t, fixed("a", 1, 1))
			arrange(m)
			if got := m.run(ops.ChangeDone, `"odd"`); got.Added != 1 {
				t.Errorf("%+v", got)
			}
			m.run(ops.ChangeUnchanged, `"odd"`)
		})
	}
}

func TestCopyNeverSkipsALiveVersionOrAConflict(t *testing.T) {
	m := fixtureWith(t, fixed("a", 1, 1))
	m.respondWith(map[string]string{"/subjects/a/versions/1": noVersion})
	m.run(ops.ChangeFailed, "404 Not Found")

	m = fixtureWith(t, softDeleted(fixed("odd", 1, 1, versionKey{"purged", 1})))
	m.wantNextID(m.dest, "own", 1)
	m.run(ops.ChangeFailed, "1 conflict")
}

func TestIneffectiveCompatibilityLevelIsNotCopied(t *testing.T) {
	m := fixtureWith(t, fixed("inherits", 1, 1), fixed("free", 1, 2))
	m.source.set("CONFIG", "", `{"compatibilityLevel":"FULL"}`)
	m.source.set("CONFIG", "free", `{"compatibilityLevel":"NONE"}`)
	m.intercept = func(w http.ResponseWriter, r *http.Request) bool { // as Apicurio
		own := strings.HasPrefix(r.URL.Path, "/config/") && r.FormValue("defaultToGlobal") != "true"
		if own {
			_, _ = fmt.Fprint(w, `{"compatibilityLevel":"NONE"}`)
		}
		return own
	}
	m.run(ops.ChangeDone)
	m.wantEqual()
}

func TestCopyReportsSchemasThatCannotBeParsed(t *testing.T) {
	v := fixed("checked", 1, 1)
	v.Type, v.Text = schema.Protobuf, `syntax = "proto3"; import "buf/validate/validate.proto"; message M {}`
	m := fixtureWith(t, v)
	for _, status := range []string{ops.ChangePlanned, ops.ChangeDone} {
		m.run(status, "cannot parse", "checked", "buf/validate/validate.proto")
	}
	m.wantEqual()
}
