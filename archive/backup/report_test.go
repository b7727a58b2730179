package backup

import (
	"math/rand"
	"reflect"
	"testing"
	"testing/quick"

	"github.com/karstlog/karst/archive"
)

// The report is drawn field by field, so a new field of a pointer fails this test until it is sent.
func TestReportSurvivesTheWire(t *testing.T) {
	v, _ := quick.Value(reflect.TypeFor[archive.Report](), rand.New(rand.NewSource(1)))
	sent := v.Interface().(archive.Report)
	if got := reportFromProto(reportToProto(&sent)); got != sent {
		t.Errorf("got %+v, want %+v", got, sent)
	}
}
