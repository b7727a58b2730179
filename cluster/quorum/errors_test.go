package quorum

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
)

func TestNotLeaderErrorOmitsUnknownLeader(t *testing.T) {
	if text := (&NotLeaderError{metadata.NoBroker}).Error(); strings.Contains(text, "-1") {
		t.Error(text)
	}
}

func TestCorruptionErrorTextIsNotRepeated(t *testing.T) {
	cause := &metadata.CorruptError{Reason: "why"}
	for _, err := range []error{cause, &CorruptionError{Path: "p", Err: cause}} {
		if text := (&CorruptionError{Path: "p", Err: err}).Error(); text != "metadata log p is corrupt: why" {
			t.Error(text)
		}
	}
}
