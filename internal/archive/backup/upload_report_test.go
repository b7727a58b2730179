package backup

import (
	"math/rand"
	"reflect"
	"testing"
	"testing/quick"

	"github.com/karstlog/karst/internal/archive"
)

// The report's fields are filled at random, so a new field of metadata.ArchivePointer fails this test
// until the protobuf message carries it.
func TestUploadReportProtobufRoundTrip(t *testing.T) {
	v, _ := quick.Value(reflect.TypeFor[archive.UploadReport](), rand.New(rand.NewSource(1)))
	sent := v.Interface().(archive.UploadReport)
	if got := reportFromProto(reportToProto(&sent)); got != sent {
		t.Errorf("got %+v, want %+v", got, sent)
	}
}
