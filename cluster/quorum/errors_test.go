package quorum

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
)

func TestUnknownLeaderIsNotNamed(t *testing.T) {
	if text := (&NotLeaderError{metadata.NoBroker}).Error(); strings.Contains(text, "-1") {
		t.Error(text)
	}
}
