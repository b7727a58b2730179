package configops

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops"
)

func TestTrimNeverDeletesTheLastValueOfAKey(t *testing.T) {
	for _, c := range []struct {
		policy             string
		internal, rejected bool
	}{
		{"delete", false, false},
		{"compact,delete", false, false},
		{"compact", false, true},
		{"delete", true, true},
	} {
		err := checkTrimmable(kmsg.MetadataResponseTopic{Topic: new("t"), IsInternal: c.internal}, []ops.ConfigRow{{Value: &c.policy}})
		if (err != nil) != c.rejected {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
